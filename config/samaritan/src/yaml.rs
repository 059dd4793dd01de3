//! Reads a YAML document into nodes with their positions.
//!
//! Anchors, aliases and merge keys (`<<`) are supported, because services often share settings.
//!
//! Pure. Bounds: [`NODES_MAX`] nodes, counted after aliases are replaced, and [`DEPTH_MAX`] open levels.

use std::collections::BTreeMap;

use saphyr_parser::{Event, Marker, Parser, ScalarStyle};

use crate::value::Problem;

/// The maximum number of nodes. A service has about 30.
const NODES_MAX: usize = 100_000;

/// The maximum number of nested lists and mappings. The format needs 8.
const DEPTH_MAX: usize = 32;

/// The key whose value is merged into its mapping.
const MERGE: &str = "<<";

/// A position in the file. Lines and columns start at 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    pub(crate) line: usize,
    pub(crate) column: usize,
}

impl Position {
    fn of(marker: Marker) -> Self {
        Self { line: marker.line().max(1), column: marker.col() + 1 }
    }

    fn problem(self, text: impl Into<String>) -> Problem {
        Problem { line: self.line, column: self.column, text: text.into() }
    }
}

/// A value of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Node {
    pub(crate) at: Position,
    pub(crate) content: Content,
}

/// The content of a [`Node`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Content {
    /// Nothing, `~` or `null`.
    Null,
    /// Text without quotes, which may be a number.
    Plain(String),
    /// Text with quotes.
    Quoted(String),
    List(Vec<Node>),
    Mapping(Vec<(Node, Node)>),
}

/// A list or mapping whose end was not read yet.
struct Open {
    at: Position,
    anchor: usize,
    is_mapping: bool,
    /// Keys and values of a mapping alternate.
    nodes: Vec<Node>,
}

/// Builds the nodes of a document from the events of the parser.
struct Builder {
    open: Vec<Open>,
    /// The nodes with anchors, by the number of the anchor.
    anchors: BTreeMap<usize, Node>,
    node_count: usize,
    root: Option<Node>,
}

/// Reads the document. An empty one is [`Content::Null`].
pub(crate) fn parse(text: &str) -> Result<Node, Problem> {
    let mut builder =
        Builder { open: Vec::new(), anchors: BTreeMap::new(), node_count: 0, root: None };
    let mut parser = Parser::new_from_str(text);
    while let Some(event) = parser.next_event() {
        let (event, span) =
            event.map_err(|error| Position::of(*error.marker()).problem(error.info()))?;
        builder.add(event, Position::of(span.start))?;
    }
    let start = Position { line: 1, column: 1 };
    Ok(builder.root.unwrap_or(Node { at: start, content: Content::Null }))
}

impl Builder {
    fn add(&mut self, event: Event<'_>, at: Position) -> Result<(), Problem> {
        match event {
            Event::Scalar(text, style, anchor, _) => {
                let content = match style {
                    ScalarStyle::Plain if is_null(&text) => Content::Null,
                    ScalarStyle::Plain => Content::Plain(text.into_owned()),
                    _ => Content::Quoted(text.into_owned()),
                };
                self.close(Node { at, content }, anchor, 1)
            }
            Event::Alias(anchor) => {
                // An anchor is only stored when its node is complete. So an alias that finds none
                // stands within that node.
                let Some(known) = self.anchors.get(&anchor) else {
                    return Err(at.problem("an anchor cannot contain itself"));
                };
                let size = size(known);
                self.close(Node { at, content: known.content.clone() }, 0, size)
            }
            Event::SequenceStart(anchor, _) => self.open(at, anchor, false),
            Event::MappingStart(anchor, _) => self.open(at, anchor, true),
            Event::SequenceEnd | Event::MappingEnd => {
                let Some(Open { at, anchor, is_mapping, nodes }) = self.open.pop() else {
                    return Ok(());
                };
                let content = if is_mapping {
                    Content::Mapping(merged(pairs(nodes))?)
                } else {
                    Content::List(nodes)
                };
                self.close(Node { at, content }, anchor, 1)
            }
            Event::DocumentStart(_) if self.root.is_some() => {
                Err(at.problem("the file must contain only one document: remove the line `---`"))
            }
            Event::Nothing
            | Event::StreamStart
            | Event::StreamEnd
            | Event::DocumentStart(_)
            | Event::DocumentEnd => Ok(()),
        }
    }

    fn open(&mut self, at: Position, anchor: usize, is_mapping: bool) -> Result<(), Problem> {
        if self.open.len() == DEPTH_MAX {
            return Err(at.problem(format!("more than {DEPTH_MAX} nested levels")));
        }
        self.open.push(Open { at, anchor, is_mapping, nodes: Vec::new() });
        Ok(())
    }

    /// Adds a complete node to the list or mapping that contains it.
    fn close(&mut self, node: Node, anchor: usize, size: usize) -> Result<(), Problem> {
        self.node_count += size;
        if self.node_count > NODES_MAX {
            return Err(node.at.problem(format!("more than {NODES_MAX} values")));
        }
        // The parser numbers anchors from 1, and 0 means that the node has none.
        if anchor > 0 {
            self.anchors.insert(anchor, node.clone());
        }
        match self.open.last_mut() {
            Some(open) => open.nodes.push(node),
            None => self.root = Some(node),
        }
        Ok(())
    }
}

fn is_null(text: &str) -> bool {
    matches!(text, "" | "~" | "null" | "Null" | "NULL")
}

/// The number of nodes in a node.
fn size(node: &Node) -> usize {
    1 + match &node.content {
        Content::Null | Content::Plain(_) | Content::Quoted(_) => 0,
        Content::List(items) => items.iter().map(size).sum(),
        Content::Mapping(pairs) => pairs.iter().map(|(key, value)| size(key) + size(value)).sum(),
    }
}

fn pairs(nodes: Vec<Node>) -> Vec<(Node, Node)> {
    let mut nodes = nodes.into_iter();
    let mut pairs = Vec::new();
    while let (Some(key), Some(value)) = (nodes.next(), nodes.next()) {
        pairs.push((key, value));
    }
    pairs
}

/// Replaces merge keys by the pairs of their mappings. Keys of the mapping itself take precedence.
fn merged(pairs: Vec<(Node, Node)>) -> Result<Vec<(Node, Node)>, Problem> {
    let is_merge = |key: &Node| matches!(&key.content, Content::Plain(text) if text == MERGE);
    let (sources, mut own): (Vec<_>, Vec<_>) =
        pairs.into_iter().partition(|(key, _)| is_merge(key));
    for (key, source) in sources {
        let mappings = match source.content {
            Content::List(mappings) => mappings,
            content => vec![Node { at: source.at, content }],
        };
        for mapping in mappings {
            let Content::Mapping(more) = mapping.content else {
                return Err(key.at.problem("`<<` requires a mapping: `<<: *name`"));
            };
            for (key, value) in more {
                if own.iter().all(|(known, _)| known.content != key.content) {
                    own.push((key, value));
                }
            }
        }
    }
    Ok(own)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A short form of a node.
    fn shown(node: &Node) -> String {
        match &node.content {
            Content::Null => "null".to_owned(),
            Content::Plain(text) => text.clone(),
            Content::Quoted(text) => format!("'{text}'"),
            Content::List(items) => {
                format!("[{}]", items.iter().map(shown).collect::<Vec<_>>().join(" "))
            }
            Content::Mapping(pairs) => {
                let pair = |(key, value): &(Node, Node)| format!("{}:{}", shown(key), shown(value));
                format!("{{{}}}", pairs.iter().map(pair).collect::<Vec<_>>().join(" "))
            }
        }
    }

    #[test]
    fn documents_become_nodes() {
        let check = |text: &str, expected: &str| {
            assert_eq!(parse(text).map(|node| shown(&node)).unwrap(), expected, "{text}");
        };
        check("", "null");
        check("# nothing\n", "null");
        check("a: 1\nb: '1'\nc: ~\nd:\n", "{a:1 b:'1' c:null d:null}");
        check("a:\n  - b\n  - c: d\n", "{a:[b {c:d}]}");
        check("a: &x {b: 1}\nc: *x\n", "{a:{b:1} c:{b:1}}");
        check("a: &x {b: 1, c: 2}\nd: {<<: *x, b: 3}\n", "{a:{b:1 c:2} d:{b:3 c:2}}");
    }

    #[test]
    fn nodes_have_the_position_of_their_first_letter() {
        let Content::Mapping(pairs) = parse("a: 1\nbc:  x\n").unwrap().content else { panic!() };
        let (key, value) = &pairs[1];
        assert_eq!(key.at, Position { line: 2, column: 1 });
        assert_eq!(value.at, Position { line: 2, column: 6 });
    }

    #[test]
    fn invalid_and_too_large_documents_are_refused() {
        let check = |text: &str, expected: &str| {
            let problem = parse(text).unwrap_err();
            assert!(problem.text.contains(expected), "{text}: {problem:?}");
        };
        assert_eq!(parse("a: 1\nb: [\n").unwrap_err().line, 3);
        check("a: 1\n---\nb: 2\n", "only one document");
        check("a: {<<: 1}", "requires a mapping");
        check(&"[".repeat(100), "nested levels");
        check("a: &x [*x]", "contain itself");
        // Each line doubles the number of nodes.
        let doubled = |line: u32| format!("n{}: &n{} [*n{line}, *n{line}]\n", line + 1, line + 1);
        let bomb = format!("n0: &n0 [x]\n{}", (0..30).map(doubled).collect::<String>());
        check(&bomb, "more than 100000 values");
    }
}
