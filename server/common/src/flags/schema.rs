//! The JSON Schema of a flag set, and whether a document matches it.
//!
//! Not here: loading schemas from other hosts or from files, and the format of flags itself
//! (`core/flags`).

use std::error::Error;

use jsonschema::{Retrieve, Uri, Validator};
use serde_json::Value;

/// How many problems are reported at once.
const PROBLEMS_MAX: usize = 100;

/// Refuses to load another schema.
struct NoOthers;

impl Retrieve for NoOthers {
    fn retrieve(&self, uri: &Uri<String>) -> Result<Value, Box<dyn Error + Send + Sync>> {
        Err(format!(
            "it refers to {uri}, and schemas aren't loaded from elsewhere; copy that schema into \
             \"$defs\""
        )
        .into())
    }
}

/// Reads a schema.
///
/// Errors: why it is invalid.
pub fn read(schema: &[u8]) -> Result<Validator, String> {
    let text = quorate_flags::text(schema).map_err(|problem| problem.to_string())?;
    let schema = serde_json::from_str(&text).map_err(|error| format!("not valid JSON: {error}"))?;
    jsonschema::options().with_retriever(NoOthers).build(&schema).map_err(|error| {
        match error.instance_path().as_str() {
            "" => error.to_string(),
            pointer => format!("{pointer}: {error}"),
        }
    })
}

/// Returns everything in a document that doesn't match a schema, with JSON pointers.
pub fn problems(schema: &Validator, document: &Value) -> Vec<String> {
    let errors = schema.iter_errors(document).take(PROBLEMS_MAX);
    // The message omits the value, which can be as large as the document. The pointer says which
    // value it is.
    errors
        .map(|error| format!("{}: {}", error.instance_path(), error.masked_with("the value")))
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn problems_name_the_place_and_what_was_expected() {
        let schema = json!({
            "properties": {
                "flags": {
                    "additionalProperties": {"required": ["metadata"]},
                    "properties": {
                        "limit": {
                            "properties": {
                                "variants": {
                                    "additionalProperties": {"type": "integer", "maximum": 10},
                                },
                            },
                        },
                    },
                },
            },
        });
        let schema = read(schema.to_string().as_bytes()).expect("a schema");
        let found = problems(
            &schema,
            &json!({"flags": {"limit": {"variants": {"a": 5, "b": 11}}, "other": {}}}),
        );
        assert_eq!(
            found,
            [
                "/flags/limit/variants/b: the value is greater than the maximum of 10",
                "/flags/other: \"metadata\" is a required property"
            ]
        );
    }

    #[test]
    fn nothing_is_loaded_from_elsewhere() {
        for place in ["https://schemas.invalid/flags.json", "file:///etc/hostname"] {
            let error =
                read(json!({"$ref": place}).to_string().as_bytes()).expect_err("it is elsewhere");
            assert!(error.contains(place) && error.contains("$defs"), "{error}");
        }
        assert!(read(br#"{"type": "objekt"}"#).expect_err("no type").contains("/type"));
    }
}
