//! Decodes the arguments of calls that have one large field: a long list of integers, or data of
//! the application.
//!
//! Building a JSON value for such a field would use up the call's fuel. So integers are read
//! directly, and the application's data is only checked and then stored as it is. Not here: the
//! other fields, which [`Args`] decodes.

use quorate_guest::{Args, Failure, Json, META_MAX_BYTES};

use crate::scanner::Scanner;

/// Maximum size of the other fields together, and of the application's data with its spaces, in
/// bytes.
const PLAIN_MAX_BYTES: usize = 16 * 1024;

/// Maximum number of values and escaped characters in the other fields. Each of them costs fuel in
/// [`Args`].
const PLAIN_MAX_ITEMS: usize = 1_000;

/// A list of integers, or of rows of integers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct List {
    /// The field's name.
    pub(crate) field: &'static str,
    /// Number of integers in each row; `None` if the list contains the integers themselves.
    pub(crate) row: Option<usize>,
    /// Maximum number of rows or integers.
    pub(crate) limit: usize,
    /// What the list contains, for errors.
    pub(crate) content: &'static str,
}

impl List {
    /// Returns the error for a list with other content.
    pub(crate) fn wrong(&self) -> Failure {
        Failure::bad_arguments(format!("`{}` is a list of {}", self.field, self.content))
    }
}

/// Returns the integers of a required list, row after row, and the other arguments.
pub(crate) fn with_list(bytes: &[u8], list: &List) -> Result<(Args, Vec<u64>), Failure> {
    let (args, numbers) = split(bytes, list.field, |scanner| scanner.list(list))?;
    let numbers = args.need(list.field, numbers)?;
    Ok((args, numbers))
}

/// Returns an optional field with any JSON of at most 4 KiB as [`Json::Raw`], and the other
/// arguments.
pub(crate) fn with_data(bytes: &[u8], field: &str) -> Result<(Args, Option<Json>), Failure> {
    split(bytes, field, |scanner| {
        let too_large = |size: usize| {
            Failure::bad_arguments(format!(
                "`{field}` too large: {size} bytes, limit {META_MAX_BYTES}"
            ))
        };
        if bytes.len() > 2 * PLAIN_MAX_BYTES {
            return Err(too_large(bytes.len()));
        }

        let start = scanner.at;
        scanner.padding = 0;
        scanner.skip_value().ok_or_else(|| scanner.invalid())?;

        let data = &bytes[start..scanner.at];
        let size = data.len() - scanner.padding;
        if size > META_MAX_BYTES {
            return Err(too_large(size));
        }
        if data.len() > PLAIN_MAX_BYTES {
            return Err(too_large(data.len()));
        }
        std::str::from_utf8(data)
            .map_err(|_| Failure::bad_arguments(format!("`{field}` is not UTF-8")))?;
        Ok(Json::Raw(data.to_vec()))
    })
}

/// Reads one field of an object with `read`, unless it is missing or null. Returns it with the
/// other fields.
fn split<T>(
    bytes: &[u8],
    field: &str,
    read: impl Fn(&mut Scanner<'_>) -> Result<T, Failure>,
) -> Result<(Args, Option<T>), Failure> {
    let mut scanner = Scanner { bytes, at: 0, items: 0, padding: 0 };
    if !scanner.take(b'{') || scanner.take(b'}') {
        return Ok((Args::decode(bytes)?, None));
    }

    let mut found = None;
    let mut taken = 0..0;
    loop {
        let name = scanner.name().ok_or_else(|| scanner.invalid())?;
        if name == field.as_bytes() && found.is_none() && scanner.peek() != b'n' {
            let start = scanner.at;
            let items = scanner.items;
            found = Some(read(&mut scanner)?);
            taken = start..scanner.at;
            scanner.items = items;
        } else {
            scanner.skip_value().ok_or_else(|| scanner.invalid())?;
        }

        if scanner.at - taken.len() > PLAIN_MAX_BYTES || scanner.items > PLAIN_MAX_ITEMS {
            return Err(Failure::limit(format!(
                "the arguments beside `{field}` are too large: limit {PLAIN_MAX_BYTES} bytes, and {PLAIN_MAX_ITEMS} \
                 values and escaped characters; use fewer or shorter names"
            )));
        }
        if !scanner.take(b',') {
            break;
        }
    }

    // The field stays as null, so that `Args` notices if it is given twice.
    let null: &[u8] = if found.is_some() { b"null" } else { b"" };
    let mut args = Args::decode(&[&bytes[..taken.start], null, &bytes[taken.end..]].concat())?;
    args.json(field);
    Ok((args, found))
}

#[cfg(test)]
mod tests {
    use quorate_guest::{FailureCode, testing::Rng};

    use super::*;

    const PAIRS: List = List { field: "pairs", row: Some(2), limit: 3, content: "pairs" };

    #[test]
    fn a_list_is_read_beside_the_other_arguments_or_refused() {
        let text = br#" { "a" : "pairs" , "pairs" : [ [ 0 , 18446744073709551615 ] , [7,8] ] , "z" : 1 } "#;
        let (mut args, numbers) = with_list(text, &PAIRS).expect("valid");
        assert_eq!(numbers, [0, u64::MAX, 7, 8]);
        assert_eq!(
            (args.text("a"), args.number("z", 0..=1)),
            (Ok(Some("pairs".into())), Ok(Some(1)))
        );
        assert_eq!(args.finish(), Ok(()));

        let code = |list: &str| {
            with_list(format!(r#"{{"pairs":{list}}}"#).as_bytes(), &PAIRS).err().map(|why| why.code)
        };
        assert_eq!(code("[]"), None);
        assert_eq!(code("[[1,2],[1,2],[1,2],[1,2]]"), Some(FailureCode::Limit));
        let too_large = ["[[1,18446744073709551616]]", "[[1,100000000000000000000]]"];
        let malformed = [
            "null",
            "1",
            "[1]",
            "[[1]]",
            "[[1,2,3]]",
            "[[1,-2]]",
            "[[1,2.0]]",
            "[[01,2]]",
            "[[1,2],]",
        ];
        for list in too_large.into_iter().chain(malformed).chain([r#"[],"pairs":[]"#, "[]}"]) {
            assert_eq!(code(list), Some(FailureCode::BadArguments), "{list}");
        }
    }

    #[test]
    fn integers_of_every_length_are_read() {
        let list = List { field: "n", row: None, limit: 1, content: "integers" };
        let mut random = Rng::new(2);
        for _ in 0..5_000 {
            let number = random.bits() >> random.below(64);
            let read = with_list(format!(r#"{{"n":[{number}]}}"#).as_bytes(), &list)
                .map(|(_, numbers)| numbers);
            assert_eq!(read, Ok(vec![number]));
        }
    }

    #[test]
    fn data_is_accepted_exactly_if_it_is_json() {
        let valid = r#"{"a": [1, -0.5e+3, true, false, null, {}], "bcd": "some longer text \u00e4\ud83d\ude00\n\"x"}"#;
        let mut random = Rng::new(1);
        for _ in 0..20_000 {
            let mut data = valid.as_bytes().to_vec();
            let at = random.below(data.len() as u64) as usize;
            match random.pick(b" {}[]\",:\\0123-+.eEudc\n\xff").filter(|_| random.below(4) > 0) {
                Some(byte) => data[at] = *byte,
                None => drop(data.remove(at)),
            }

            let text = [br#"{"meta":"#, &data[..], b"}"].concat();
            let read = with_data(&text, "meta")
                .map(|(_, data)| Json::decode(&data.unwrap_or_default().encode()));
            let expected = Json::decode(&text).map(|all| Ok(all.get("meta").clone()));
            assert_eq!(read.ok(), expected.ok(), "{}", String::from_utf8_lossy(&data));
        }
    }

    #[test]
    fn data_can_be_as_deep_as_other_arguments() {
        for (levels, inside) in [(31, "0"), (32, "0"), (32, ""), (33, "")] {
            let text =
                format!(r#"{{"meta":{}{inside}{}}}"#, "[".repeat(levels), "]".repeat(levels));
            assert_eq!(
                with_data(text.as_bytes(), "meta").is_ok(),
                Json::decode(text.as_bytes()).is_ok(),
                "{text}"
            );
        }
    }

    #[test]
    fn the_size_of_data_is_that_of_its_shortest_encoding() {
        let with = |count: usize| {
            with_data(format!(r#"{{"meta":[ "{}" ]}}"#, r"\u00e4".repeat(count)).as_bytes(), "meta")
        };
        assert!(with(2046).is_ok());
        assert_eq!(
            with(2047).expect_err("too large").detail,
            "`meta` too large: 4098 bytes, limit 4096"
        );
    }
}
