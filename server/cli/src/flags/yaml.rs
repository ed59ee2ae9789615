//! [`Definitions`]: a file with flags in JSON or YAML.
//!
//! YAML is converted, because apps and providers read only JSON. As in flagd it is YAML 1.2, in
//! which `on` and `off` are texts. A `FeatureFlag` of flagd's operator for Kubernetes has the flags
//! in `spec.flagSpec`.
//!
//! Not here: comments and anchors. The published document doesn't have them.

use std::fmt;

use quorate_flags::{FlagSet, MAX_BYTES, Problem};
use serde::{
    Deserialize, Deserializer,
    de::{self, MapAccess, SeqAccess, Visitor},
};
use serde_json::Value;
use serde_saphyr::Spanned;

/// The flags of a file.
pub(super) struct Definitions {
    /// The document as it is published.
    pub(super) json: String,
    /// The same with the places in the file, if that is YAML.
    yaml: Option<Spanned<Node>>,
}

impl Definitions {
    /// Reads the content of a file. It is YAML if its name says so, or if it begins a line as only
    /// YAML does.
    ///
    /// Errors: it is no text, or malformed YAML.
    pub(super) fn read(file: &str, content: &[u8]) -> Result<Self, Vec<Problem>> {
        let text = quorate_flags::text(content).map_err(|problem| vec![problem])?;
        let name = file.to_lowercase();
        let is_yaml_key =
            |line: &str| line.starts_with("flags:") || line.starts_with("apiVersion:");
        let looks_like_yaml = !text.trim_start().starts_with('{') && text.lines().any(is_yaml_key);
        if !(name.ends_with(".yaml") || name.ends_with(".yml") || looks_like_yaml) {
            return Ok(Self { json: text.into_owned(), yaml: None });
        }

        let root = parse(&text).map_err(|problem| vec![problem])?;
        let value = root.value.to_json();
        let indented = format!("{value:#}\n");
        let json = if indented.len() <= MAX_BYTES { indented } else { value.to_string() };
        Ok(Self { json, yaml: Some(root) })
    }

    /// As [`quorate_flags::check`], with the lines and columns of the file.
    pub(super) fn check(&self) -> Result<FlagSet, Vec<Problem>> {
        quorate_flags::check(self.json.as_bytes()).map_err(|problems| match &self.yaml {
            None => problems,
            Some(root) => {
                let place = |Problem { pointer, message, .. }| {
                    let found = find(root, &pointer);
                    Problem { pointer, ..problem_at(found, message) }
                };
                problems.into_iter().map(place).collect()
            }
        })
    }
}

/// Returns the part of a YAML text that is the flag document.
fn parse(text: &str) -> Result<Spanned<Node>, Problem> {
    let options = serde_saphyr::options! {
        strict_booleans: true,
        with_snippet: false,
        // Aliases could otherwise make a small file fill the memory. No document is this large.
        budget: serde_saphyr::budget! {
            max_nodes: MAX_BYTES / 2,
            max_total_scalar_bytes: 4 * MAX_BYTES,
            enforce_alias_anchor_ratio: false,
        },
    };
    let documents: Vec<Spanned<Node>> = serde_saphyr::from_multiple_with_options(text, options)
        .map_err(|error| syntax_problem(&error))?;

    let mut with_flags = documents.iter().filter_map(|document| {
        let of_operator = document.value.get("spec").and_then(|spec| spec.value.get("flagSpec"));
        document.value.get("flags").map(|_| document).or(of_operator)
    });
    match (with_flags.next(), with_flags.next()) {
        (Some(only), None) => Ok(only.clone()),
        (Some(_), Some(second)) => {
            Err(problem_at(second, "this is a second flag set; expected one in each file".into()))
        }
        (None, _) => {
            let message = "expected a mapping with the key \"flags\", or a FeatureFlag with \
                           \"spec.flagSpec\"";
            Err(Problem { line: 1, column: 1, pointer: String::new(), message: message.into() })
        }
    }
}

fn syntax_problem(error: &serde_saphyr::Error) -> Problem {
    let place = error.location().map(|place| (place.line() as usize, place.column() as usize));
    let (line, column) = place.unwrap_or((1, 1));

    let text = error.render_with_formatter(&serde_saphyr::UserMessageFormatter);
    let why = text.rsplit_once(" at line ").map_or(text.as_str(), |(why, _)| why);
    Problem { line, column, pointer: String::new(), message: format!("not valid YAML: {why}") }
}

fn problem_at(node: &Spanned<Node>, message: String) -> Problem {
    let line = node.defined.line() as usize;
    let column = node.defined.column() as usize;
    Problem { line, column, pointer: String::new(), message }
}

/// Returns the value at a JSON pointer, or the last one on the way to it.
fn find<'a>(root: &'a Spanned<Node>, pointer: &str) -> &'a Spanned<Node> {
    let mut found = root;
    for name in pointer.split('/').skip(1) {
        match found.value.get(&name.replace("~1", "/").replace("~0", "~")) {
            Some(inner) => found = inner,
            None => break,
        }
    }
    found
}

/// A value of YAML whose parts know their places.
#[derive(Clone)]
enum Node {
    Scalar(Value),
    Sequence(Vec<Spanned<Node>>),
    Mapping(Vec<(String, Spanned<Node>)>),
}

impl Node {
    /// Returns the value of a key, or the element with this number.
    fn get(&self, name: &str) -> Option<&Spanned<Self>> {
        match self {
            Self::Scalar(_) => None,
            Self::Sequence(items) => items.get(name.parse::<usize>().ok()?),
            Self::Mapping(members) => {
                members.iter().find(|(key, _)| key == name).map(|(_, value)| value)
            }
        }
    }

    fn to_json(&self) -> Value {
        match self {
            Self::Scalar(value) => value.clone(),
            Self::Sequence(items) => items.iter().map(|item| item.value.to_json()).collect(),
            Self::Mapping(members) => {
                members.iter().map(|(key, member)| (key.clone(), member.value.to_json())).collect()
            }
        }
    }
}

impl<'de> Deserialize<'de> for Node {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(NodeVisitor)
    }
}

struct NodeVisitor;

impl<'de> Visitor<'de> for NodeVisitor {
    type Value = Node;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value that JSON can have")
    }

    fn visit_unit<E: de::Error>(self) -> Result<Node, E> {
        Ok(Node::Scalar(Value::Null))
    }

    fn visit_bool<E: de::Error>(self, value: bool) -> Result<Node, E> {
        Ok(Node::Scalar(value.into()))
    }

    fn visit_i64<E: de::Error>(self, value: i64) -> Result<Node, E> {
        Ok(Node::Scalar(value.into()))
    }

    fn visit_u64<E: de::Error>(self, value: u64) -> Result<Node, E> {
        Ok(Node::Scalar(value.into()))
    }

    fn visit_f64<E: de::Error>(self, value: f64) -> Result<Node, E> {
        Ok(Node::Scalar(value.into()))
    }

    fn visit_str<E: de::Error>(self, value: &str) -> Result<Node, E> {
        Ok(Node::Scalar(value.into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut sequence: A) -> Result<Node, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = sequence.next_element()? {
            items.push(item);
        }
        Ok(Node::Sequence(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut mapping: A) -> Result<Node, A::Error> {
        let mut members = Vec::new();
        while let Some(member) = mapping.next_entry()? {
            members.push(member);
        }
        Ok(Node::Mapping(members))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const BANNER: &str = "\
# A comment.
flags:
  banner: &usual
    state: ENABLED
    variants: {on: true, off: false}
    defaultVariant: off
  sizes:
    <<: *usual
    variants: {true: 1234567890123456789, 7: 0.5}
    defaultVariant: ~
";

    fn converted(file: &str, text: &str) -> Value {
        let definitions = Definitions::read(file, text.as_bytes()).expect("well-formed");
        definitions.check().expect("valid");
        serde_json::from_str(&definitions.json).expect("JSON")
    }

    fn problem(text: &str) -> String {
        let checked = Definitions::read("a.yaml", text.as_bytes()).and_then(|read| read.check());
        checked.expect_err("invalid")[0].to_string()
    }

    #[test]
    fn yaml_is_read_however_it_was_saved() {
        let variants = json!({"on": true, "off": false});
        let numbers = json!({"true": 1_234_567_890_123_456_789_i64, "7": 0.5});
        let expected = json!({"flags": {
            "banner": {"state": "ENABLED", "variants": variants, "defaultVariant": "off"},
            "sizes": {"state": "ENABLED", "variants": numbers, "defaultVariant": null},
        }});

        let windows = format!("\u{feff}{}", BANNER.trim_end().replace('\n', "\r\n"));
        let indented: String = BANNER.lines().map(|line| format!("    {line}\n")).collect();
        let operator = format!(
            "kind: Namespace\n---\napiVersion: core.openfeature.dev/v1beta1\nspec:\n  flagSpec:\n\
             {indented}---\n"
        );
        let files = [("a.yaml", BANNER), ("-", BANNER), ("A.YML", &windows), ("-", &operator)];
        for (file, text) in files {
            assert_eq!(converted(file, text), expected, "{text}");
        }
    }

    #[test]
    fn a_problem_names_its_place_in_the_file() {
        let wrong = problem(&BANNER.replace("defaultVariant: off", "defaultVariant: of"));
        assert!(wrong.starts_with("line 6, column 21, /flags/banner/defaultVariant:"), "{wrong}");

        let cases = [
            ("flags:\n  a: [1\n", "not valid YAML"),
            ("flags:\n  a: 1\n  a: 2\n", "line 3, column 3: not valid YAML"),
            ("flags:\n  a: .inf\n", "line 2, column 6: not valid YAML"),
            ("flags: {}\n---\nflags: {}\n", "line 3, column 1: this is a second flag set"),
            ("flag: {}\n", "expected a mapping with the key \"flags\""),
            ("", "expected a mapping with the key \"flags\""),
        ];
        for (text, expected) in cases {
            assert!(problem(text).contains(expected), "{text}: {}", problem(text));
        }
    }

    #[test]
    fn aliases_and_nesting_are_limited() {
        let mut doubling = "flags: {}\na0: &a0 [x, x]\n".to_owned();
        for level in 1..40 {
            doubling += &format!("a{level}: &a{level} [*a{0}, *a{0}]\n", level - 1);
        }
        let long = "x".repeat(100_000);
        let repeated = format!("flags: {{}}\na: &a {long}\nb: [{}]\n", "*a, ".repeat(40_000));
        let deep = format!("flags: {}", "[".repeat(10_000));

        for text in [doubling, repeated, deep] {
            assert!(problem(&text).contains("not valid YAML"), "{}", problem(&text));
        }
    }
}
