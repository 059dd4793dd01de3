use super::*;

#[test]
fn the_repository_follows_its_rules() {
    let findings = check(&root()).unwrap();
    let lines: Vec<_> = findings.iter().map(Finding::to_string).collect();
    assert!(lines.is_empty(), "\n{}", lines.join("\n"));
}

#[test]
fn each_line_of_the_threat_model_names_a_test() {
    let tree = Tree::read(&root()).unwrap();
    let rows = tree.text("SECURITY.md").unwrap().lines().filter(|line| line.starts_with("| "));
    let rows: Vec<&str> = rows.filter(|row| !row.starts_with("| threat ")).collect();
    assert!(!rows.is_empty());
    for row in rows {
        let function = format!("fn {}(", row.rsplit('`').nth(1).unwrap());
        assert!(tree.texts().any(|(_, text)| text.contains(&function)), "{row}");
    }
}
