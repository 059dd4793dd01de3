use proptest::prelude::*;

use super::*;

fn read(name: &str, bytes: &[u8]) -> Result<String, String> {
    file_text(name, bytes).map_err(|problem| problem.to_string())
}

#[test]
fn encodings_and_line_ends_of_editors_are_accepted() {
    let text = "a = \"ü\"\nb = 2\n";
    let units = || "\u{feff}".encode_utf16().chain(text.encode_utf16());
    for bytes in [
        text.as_bytes().to_vec(),
        format!("\u{feff}{text}").into_bytes(),
        text.replace('\n', "\r").into_bytes(),
        units().flat_map(u16::to_le_bytes).collect(),
        units().flat_map(u16::to_be_bytes).collect(),
    ] {
        assert_eq!(read("a.toml", &bytes).as_deref(), Ok(text), "{bytes:?}");
    }
    assert_eq!(read("a.toml", b"a = 1\r\n").as_deref(), Ok("a = 1\r\n"));
}

#[test]
fn only_comments_may_have_another_encoding() {
    for (name, bytes) in [
        ("a.ini", &b"a=1\n ; \xc5\xe4\xd6\xc3\n"[..]),
        ("a.toml", b"a=1\n# \xc5\xe4\n"),
        ("a.toml", b"a=1\nb = \"x\\\"\" # \xc5\xe4\n"),
        ("a.yaml", b"a: 1\nb: x # \xe4\n"),
    ] {
        assert!(read(name, bytes).is_ok_and(|text| text.lines().count() == 2), "{bytes:?}");
    }
    for (name, bytes, column) in [
        ("a.ini", &b"a=1\rpassword=x # \xe4\n"[..], 14),
        ("a.toml", b"a=1\nb = \"x # \xe4\"\n", 10),
        ("a.toml", b"a=1\nb = \"\\\" # \xe4\"\n", 11),
        ("a.yaml", b"a: 1\nb: x#\xe4\n", 6),
    ] {
        let expected =
            format!("{name}:2:{column}: this line is not valid UTF-8: save the file as UTF-8");
        assert_eq!(read(name, bytes), Err(expected));
    }
    assert!(read("a.toml", b"\xff\xfea\0b").unwrap_err().contains("not valid UTF-16"));
}

proptest! {
    #[test]
    fn random_bytes_do_not_cause_a_panic(bytes: Vec<u8>) {
        let _ = (read("a.ini", &bytes), read("a.toml", &bytes));
    }
}
