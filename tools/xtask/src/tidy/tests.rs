use super::*;

#[test]
fn the_repository_follows_its_rules() {
    let findings = check(&root()).unwrap();
    let lines: Vec<_> = findings.iter().map(Finding::to_string).collect();
    assert!(lines.is_empty(), "\n{}", lines.join("\n"));
}

#[test]
fn each_line_of_the_threat_model_names_a_test() {
    let texts = crate::repository::read_texts(&root()).unwrap();
    let (_, page) = texts.iter().find(|(path, _)| path == "SECURITY.md").unwrap();
    let rows = page.lines().filter(|line| line.starts_with("| "));
    let rows: Vec<&str> = rows.filter(|row| !row.starts_with("| threat ")).collect();
    assert!(!rows.is_empty());
    for row in rows {
        let function = format!("fn {}(", row.rsplit('`').nth(1).unwrap());
        assert!(texts.iter().any(|(_, text)| text.contains(&function)), "{row}");
    }
}
