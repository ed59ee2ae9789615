//! [`Args`]: the arguments of a request, read one by one. A wrong one is an error that names it.

use std::{collections::BTreeMap, time::Duration};

use quorate_client::recipes::Payload;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use crate::values::{Failure, Result};

/// One JSON object. Its values stay text until they are read, so that data keep all digits of their
/// numbers.
pub(crate) struct Args(BTreeMap<String, Box<RawValue>>);

impl Args {
    /// Reads the object; empty text is an empty object.
    pub(crate) fn read(text: &str) -> Result<Self> {
        let text = if text.is_empty() { "{}" } else { text };
        let read = serde_json::from_str(text);
        read.map(Self).map_err(|why| {
            Failure::argument("arguments", &format!("expected one JSON object: {why}"))
        })
    }

    fn raw(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(|value| value.get()).filter(|text| *text != "null")
    }

    pub(super) fn optional<T: DeserializeOwned>(
        &self,
        name: &str,
        expected: &str,
    ) -> Result<Option<T>> {
        let read = |text: &str| {
            serde_json::from_str(text)
                .map_err(|_| Failure::argument(name, &format!("expected {expected}, not {text}")))
        };
        self.raw(name).map(read).transpose()
    }

    fn required<T>(name: &str, value: Option<T>) -> Result<T> {
        value.ok_or_else(|| Failure::argument(name, "is missing"))
    }

    pub(crate) fn optional_text(&self, name: &str) -> Result<Option<String>> {
        self.optional(name, "text")
    }

    pub(crate) fn text(&self, name: &str) -> Result<String> {
        Self::required(name, self.optional_text(name)?)
    }

    pub(super) fn texts(&self, name: &str) -> Result<Option<Vec<String>>> {
        self.optional(name, "a list of texts")
    }

    /// A number from 0. Ids come as text, as they are in results.
    pub(crate) fn optional_number(&self, name: &str) -> Result<Option<u64>> {
        if let Ok(Some(text)) = self.optional_text(name)
            && let Ok(number) = text.parse()
        {
            return Ok(Some(number));
        }
        self.optional(name, "a whole number from 0")
    }

    pub(crate) fn number(&self, name: &str) -> Result<u64> {
        Self::required(name, self.optional_number(name)?)
    }

    pub(super) fn optional_signed(&self, name: &str) -> Result<Option<i64>> {
        self.optional(name, "a whole number of 64 bits")
    }

    pub(super) fn signed(&self, name: &str) -> Result<i64> {
        Self::required(name, self.optional_signed(name)?)
    }

    pub(super) fn flag(&self, name: &str) -> Result<bool> {
        Ok(self.optional(name, "true or false")?.unwrap_or(false))
    }

    pub(crate) fn duration(&self, name: &str) -> Result<Option<Duration>> {
        Ok(self.optional_number(name)?.map(Duration::from_millis))
    }

    pub(super) fn payload(&self, name: &str) -> Result<Option<Payload>> {
        Ok(self.raw(name).map(Payload::json).transpose()?)
    }

    /// Data that must be given, and may be `null`.
    pub(super) fn required_payload(&self, name: &str) -> Result<Payload> {
        Ok(Payload::json(Self::required(name, self.0.get(name))?.get())?)
    }

    /// A list of objects, each with arguments of its own.
    pub(super) fn objects(&self, name: &str) -> Result<Vec<Self>> {
        let list: Option<Vec<BTreeMap<String, Box<RawValue>>>> =
            self.optional(name, "a list of objects")?;
        Ok(Self::required(name, list)?.into_iter().map(Self).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_argument_is_named() {
        let args = Args::read(
            r#"{"key":5,"token":"18446744073709551615","max":-1,"data":1.10,"none":null}"#,
        );
        let args = args.expect("an object");
        let refused = |failure: Failure| (failure.subject, failure.detail);

        assert_eq!(
            refused(args.text("key").expect_err("a number")),
            ("key".into(), "expected text, not 5".into())
        );
        assert_eq!(
            refused(args.text("none").expect_err("null")),
            ("none".into(), "is missing".into())
        );

        assert_eq!(args.number("token"), Ok(u64::MAX));
        assert!(args.number("max").is_err());
        assert_eq!(
            args.required_payload("data").expect("JSON").to_json(),
            "1.10",
            "all digits stay"
        );

        assert_eq!(
            Args::read("[]").err().map(|failure| failure.subject).as_deref(),
            Some("arguments")
        );
    }
}
