//! Tests of `check`: mistakes in documents and where they are reported; which flags changed;
//! limits.
//!
//! flagd's own tests are in `flagd.rs`, generated documents in `random.rs`.

use quorate_flags::{Context, FlagSet, Kind, MAX_BYTES, Problem, check};

/// A document with one flag, whose properties are given.
fn flag(properties: &str) -> String {
    format!("{{\n  \"flags\": {{\n    \"dark\": {{\n{properties}\n    }}\n  }}\n}}")
}

/// A document with one flag, whose targeting is given. It is in line 7.
fn targeting(rule: &str) -> String {
    flag(&format!(
        "\"state\": \"ENABLED\",\n\"variants\": {{\"on\": true, \"off\": \
         false}},\n\"targeting\":\n{rule}"
    ))
}

fn problems(document: impl AsRef<[u8]>) -> Vec<Problem> {
    check(document.as_ref()).expect_err("the document is wrong")
}

/// Expects one problem with this line and pointer, and all these words in its message.
#[track_caller]
fn expect_problem(document: impl AsRef<[u8]>, line: usize, pointer: &str, expected: &[&str]) {
    let problems = problems(document);
    let [problem] = problems.as_slice() else { panic!("expected one problem: {problems:#?}") };
    assert_eq!((problem.line, problem.pointer.as_str()), (line, pointer), "{problem}");
    for part in expected {
        assert!(problem.message.contains(part), "{part:?} is missing: {problem}");
    }
}

#[test]
fn an_unknown_operator_is_reported_with_the_nearest_one() {
    let at = "/flags/dark/targeting";
    expect_problem(
        targeting(r#"{"start_with": [{"var": "id"}, "a"]}"#),
        7,
        at,
        &["start_with", "mean \"starts_with\""],
    );
    expect_problem(
        targeting(r#"{"semver": [{"var": "v"}, "=", "1.0.0"]}"#),
        7,
        at,
        &["mean \"sem_ver\""],
    );
    expect_problem(
        targeting(r#"{"regex": [{"var": "id"}, "a"]}"#),
        7,
        at,
        &["unknown", "expected one of \"var\""],
    );

    let nested =
        targeting("{\"if\": [\n{\"and\": [true,\n{\"fractionl\": [[\"on\"]]}]},\n\"on\"]}");
    expect_problem(nested, 9, "/flags/dark/targeting/if/0/and/1", &["mean \"fractional\""]);
}

#[test]
fn wrong_arguments_are_reported_with_what_is_expected() {
    let rule = |condition: &str| targeting(&format!("{{\"if\": [\n{condition},\n\"on\"]}}"));
    let at = |rest: &str| format!("/flags/dark/targeting/if/0/{rest}");
    expect_problem(rule(r#"{"==": [1]}"#), 8, &at("=="), &["has 1 arguments", "expected 2"]);
    expect_problem(
        rule(r#"{"sem_ver": [{"var": "v"}, "=>", "1.0.0"]}"#),
        8,
        &at("sem_ver/1"),
        &["=>", "\">=\""],
    );
    expect_problem(
        rule(r#"{"sem_ver": [{"var": "v"}, ">", "one"]}"#),
        8,
        &at("sem_ver/2"),
        &["such as \"1.2.3\""],
    );
    expect_problem(
        rule(r#"{"ends_with": [{"var": "id"}, 7]}"#),
        8,
        &at("ends_with/1"),
        &["7", "expected a text"],
    );
    expect_problem(
        rule(r#"{"var": "$flagd.key"}"#),
        8,
        &at("var"),
        &["$flagd.key", "$flagd.flagKey"],
    );
    expect_problem(
        rule(r#"{"==": [1, 1], "!": 1}"#),
        8,
        "/flags/dark/targeting/if/0",
        &["2 properties", "one operator"],
    );

    let weights = targeting(r#"{"fractional": [["on", 2000000000], ["off", 2000000000]]}"#);
    expect_problem(weights, 7, "/flags/dark/targeting/fractional/0", &["4000000000", "2147483647"]);
}

#[test]
fn a_variant_that_does_not_exist_is_reported_where_it_is_used() {
    let known = "expected one of";
    let document = targeting("{\"if\": [{\"var\": \"beta\"},\n\"On\",\n\"off\"]}");
    expect_problem(
        document,
        8,
        "/flags/dark/targeting/if/1",
        &["no variant \"On\"", known, "\"on\""],
    );

    let document = targeting("{\"fractional\": [[\"on\", 10],\n[\"of\", 90]]}");
    expect_problem(
        document,
        8,
        "/flags/dark/targeting/fractional/1/0",
        &["no variant \"of\"", known],
    );
    let document = flag(
        "\"state\": \"ENABLED\",\n\"variants\": {\"on\": true, \"off\": \
         false},\n\"defaultVariant\": \"no\"",
    );

    expect_problem(
        document,
        6,
        "/flags/dark/defaultVariant",
        &["no variant \"no\"", known, "\"off\""],
    );
    let condition = targeting(r#"{"==": [{"var": "plan"}, "pro"]}"#);
    expect_problem(
        condition,
        7,
        "/flags/dark/targeting",
        &["returns true or false", "use it in an \"if\""],
    );
}

#[test]
fn a_variant_that_a_shared_rule_returns_is_reported_at_the_reference() {
    let document = r#"{"flags": {"dark": {"state": "ENABLED", "variants": {"on": true, "off": false},
        "targeting": {"if": [{"var": "beta"},
            {"$ref": "colour"}]}}},
        "$evaluators": {"colour": {"if": [{"var": "x"}, "red", "on"]}}}"#;
    expect_problem(
        document,
        3,
        "/flags/dark/targeting/if/1",
        &["shared rule \"colour\"", "no variant \"red\""],
    );
}

#[test]
fn missing_and_misspelt_properties_are_reported() {
    let variants = "\"variants\": {\"on\": true, \"off\": false}";
    expect_problem(
        flag("\"state\": \"ENABLED\""),
        3,
        "/flags/dark",
        &["\"variants\" is missing", "expected an object"],
    );
    expect_problem(flag(variants), 3, "/flags/dark", &["\"state\" is missing", "\"ENABLED\""]);
    expect_problem(
        flag(&format!("\"state\": \"on\",\n{variants}")),
        4,
        "/flags/dark/state",
        &["\"on\"", "\"ENABLED\""],
    );

    let misspelt =
        flag(&format!("\"state\": \"ENABLED\",\n{variants},\n\"defaultvariant\": \"on\""));
    expect_problem(
        misspelt,
        6,
        "/flags/dark/defaultvariant",
        &["unknown", "mean \"defaultVariant\""],
    );
    expect_problem("{\"metadata\": {}}", 1, "", &["\"flags\" is missing"]);

    let mixed = flag("\"state\": \"ENABLED\",\n\"variants\": {\"a\": true,\n\"b\": \"false\"}");
    expect_problem(
        mixed,
        6,
        "/flags/dark/variants/b",
        &["one type", "expected true or false", "found a text"],
    );
    let own = flag(&format!(
        "\"state\": \"ENABLED\",\n{variants},\n\"$comment\": \"for Ann\", \"owner\": \"shop\""
    ));
    assert!(check(own.as_bytes()).is_ok(), "properties of others are allowed");
}

#[test]
fn a_property_or_flag_that_is_defined_twice_is_reported_at_the_last_place() {
    let document = targeting("null").replace("\"targeting\":\nnull", "\"state\":\n\"DISABLED\"");
    expect_problem(
        document,
        7,
        "/flags/dark/state",
        &["\"state\" is defined 2 times", "expected it once"],
    );
    let flag = r#"{"key": "dark", "state": "ENABLED", "variants": {"on": true}}"#;
    expect_problem(
        format!("{{\"flags\": [{flag},\n{flag}]}}"),
        2,
        "/flags/1/key",
        &["\"dark\" is defined twice"],
    );
}

#[test]
fn text_that_is_not_json_is_reported_with_its_place() {
    let place = |document: &str| {
        let problem = problems(document).remove(0);
        (problem.line, problem.column, problem.message)
    };
    let (line, column, message) = place("{\"flags\": {},\n \"ä\": 1,\n}");
    assert_eq!((line, column), (3, 1), "{message}");
    assert!(message.contains("trailing comma") && message.contains("no comma"), "{message}");

    for comment in ["// who", "/* who */", "# who"] {
        for before in ["{", "{\"ä\": ", "{\"ä\": 1 "] {
            let (line, column, message) = place(&format!("\n{before}{comment}\n\"flags\": {{}}}}"));
            assert_eq!((line, column), (2, before.chars().count() + 1), "{message}");
            assert!(message.contains("no comments") && message.contains("$comment"), "{message}");
        }
    }

    let (line, column, message) = place("{\n\"flags\": {\n");
    assert_eq!((line, column), (3, 1), "{message}");
    assert!(message.contains("EOF"), "{message}");
    for nothing in ["", " \n"] {
        assert!(place(nothing).2.contains("not valid JSON"));
    }
}

#[test]
fn a_document_has_at_most_one_mebibyte() {
    let document = targeting("null").replace(",\n\"targeting\":\nnull", "");
    let of_size = |bytes: usize| document.clone() + &" ".repeat(bytes - document.len());
    assert!(check(of_size(MAX_BYTES).as_bytes()).is_ok());
    expect_problem(of_size(MAX_BYTES + 1), 1, "", &["1048577 bytes", "expected at most 1048576"]);
}

#[test]
fn documents_are_read_as_editors_save_them() {
    let document = targeting(r#"{"if": [{"==": [{"var": "city"}, "Köln"]}, "on", "off"]}"#);
    let little: Vec<u8> = [0xFF, 0xFE]
        .into_iter()
        .chain(document.encode_utf16().flat_map(u16::to_le_bytes))
        .collect();
    let context = Context::from_json(r#"{"city": "Köln"}"#).expect("an object");
    for saved in [document.as_bytes(), format!("\u{feff}{document}").as_bytes(), &little] {
        for flags in [check(saved).expect("correct"), FlagSet::parse(saved).expect("well-formed")] {
            assert_eq!(
                flags.evaluate("dark", Kind::Boolean, &context, 0).expect("a value").variant,
                Some("on")
            );
        }
    }

    expect_problem(
        b"{\"flags\":\n{\"K\xF6ln\": 1}}",
        2,
        "",
        &["not UTF-8", "save the file as UTF-8"],
    );
}

/// A document with one flag that refers to the rule `a`, and these shared rules.
fn with_shared(rules: &str) -> String {
    format!(
        "{{\"flags\": {{\"dark\": {{\"state\": \"ENABLED\", \"variants\": {{\"on\": \
         true}},\n\"targeting\": {{\"if\": [{{\"$ref\": \"a\"}}, \"on\"]}}}}}},\n\"$evaluators\": \
         {{\n{rules}}}}}"
    )
}

/// Returns the error that an app gets if it uses a document in spite of its problems.
fn error_code(document: &str) -> &'static str {
    let flags = FlagSet::parse(document.as_bytes()).expect("well-formed");
    let context = Context::default();
    assert_eq!(flags.explain("dark", &context, 0), None);
    flags.evaluate("dark", Kind::Boolean, &context, 0).expect_err("the flag is wrong").code()
}

#[test]
fn a_shared_rule_that_refers_to_itself_is_reported() {
    let document = with_shared("\"b\": true,\n\"a\": {\"if\": [{\"$ref\": \"a\"}]}");
    expect_problem(&document, 5, "/$evaluators/a", &["\"a\" refers to itself", "expected"]);
    assert_eq!(error_code(&document), "PARSE_ERROR");
    let document = with_shared("\"a\": {\"!\": [{\"$ref\": \"b\"}]},\n\"b\": {\"$ref\": \"a\"}");
    let pointers: Vec<_> =
        problems(&document).into_iter().map(|problem| (problem.line, problem.pointer)).collect();
    assert_eq!(pointers, [(4, "/$evaluators/a".to_owned()), (5, "/$evaluators/b".to_owned())]);
    assert_eq!(error_code(&document), "PARSE_ERROR");
}

#[test]
fn a_shared_rule_that_does_not_exist_is_reported_at_the_reference() {
    let document = with_shared("\"staff\": {\"var\": \"staff\"}");
    expect_problem(
        &document,
        2,
        "/flags/dark/targeting/if/0",
        &["no rule \"a\"", "expected \"staff\""],
    );
    assert_eq!(error_code(&document), "PARSE_ERROR");
}

#[test]
fn references_that_multiply_are_bounded() {
    // Each rule refers to the next one four times: 4^30 values.
    let rule = |name: usize| {
        format!(
            "\"r{name}\": {{\"or\": [{}]}}",
            vec![format!("{{\"$ref\": \"r{}\"}}", name + 1); 4].join(",")
        )
    };

    let rules: Vec<String> = (0..30).map(rule).collect();
    let document = with_shared(&format!(
        "\"a\": {{\"$ref\": \"r0\"}},\n\"r30\": true,\n{}",
        rules.join(",\n")
    ));
    let found = problems(&document);
    assert!(found.iter().all(|problem| problem.message.contains("too many values")), "{found:#?}");
    assert!(found.iter().any(|problem| problem.pointer == "/$evaluators/a"), "{found:#?}");
    assert_eq!(error_code(&document), "PARSE_ERROR");

    // Many flags that each refer to a large rule: the sum counts.
    let large =
        format!("\"a\": {{\"in\": [{{\"var\": \"id\"}}, [{}]]}}", vec!["1"; 50_000].join(","));
    let dark = with_shared(&large);
    assert!(check(dark.as_bytes()).is_ok());

    let flag = &dark[dark.find("{\"state").expect("a flag")
        ..dark.find("},\n\"$evaluators").expect("the rules")];
    let others: String = (0..30).map(|index| format!("\"f{index}\":{flag},")).collect();
    let found = problems(dark.replacen("\"dark\"", &format!("{others}\"dark\""), 1));
    assert_eq!(found.len(), 1, "{found:#?}");
    assert!(found[0].message.contains("1000000 in a document"), "{found:#?}");
}

#[test]
fn deep_nesting_is_an_error_and_does_not_overflow_the_stack() {
    let nested =
        |levels: usize| format!("{}true{}", "{\"!\": [".repeat(levels), "]}".repeat(levels));
    let if_nested =
        |levels: usize| targeting(&format!("{{\"if\": [{}, \"on\", \"off\"]}}", nested(levels)));
    assert!(check(if_nested(50).as_bytes()).is_ok());

    for levels in [70, 100_000] {
        let document = if_nested(levels);
        expect_problem(&document, 7, "", &["recursion limit", "127 levels"]);
        assert_eq!(error_code(&document), "PARSE_ERROR");
    }

    // Rules that are not too deep by themselves.
    let deep = |name: &str, next: &str| format!("\"{name}\": {}", nested(55).replace("true", next));
    let rules = [deep("a", "{\"$ref\": \"b\"}"), deep("b", "{\"$ref\": \"c\"}"), deep("c", "true")]
        .join(",\n");
    let document = with_shared(&rules);
    let found = problems(&document);
    assert!(found.iter().all(|problem| problem.message.contains("nested too deep")), "{found:#?}");
    assert_eq!(error_code(&document), "PARSE_ERROR");
}

#[test]
fn changed_since_names_the_flags_that_changed() {
    let flag = |targeting: &str, more: &str| {
        format!(
            r#"{{"state": "ENABLED", "variants": {{"on": true, "off": false}}, "targeting": {targeting}{more}}}"#
        )
    };
    let set = |flags: &[(&str, String)], staff: &str| {
        let flags: Vec<String> =
            flags.iter().map(|(name, flag)| format!("\"{name}\": {flag}")).collect();
        let shared = format!(
            r#"{{"staff": {{"var": "{staff}"}}, "other": {{"$ref": "staff"}}, "free": {{"var": "free"}}}}"#
        );
        let document =
            format!("{{\"flags\": {{{}}}, \"$evaluators\": {shared}}}", flags.join(", "));
        check(document.as_bytes()).unwrap_or_else(|problems| panic!("{document}: {problems:#?}"))
    };
    let by_rule =
        |name: &str| flag(&format!(r#"{{"if": [{{"$ref": "{name}"}}, "on", "off"]}}"#), "");
    let escaped = by_rule("staff").replace("$ref", "\\u0024ref");
    let flags = [
        ("direct", by_rule("staff")),
        ("escaped", escaped),
        ("free", by_rule("free")),
        ("gone", flag("{}", "")),
        ("indirect", by_rule("other")),
        ("plain", flag("{}", "")),
    ];
    let old = set(&flags, "staff");
    assert_eq!(old.changed_since(&set(&flags, "staff")), [""; 0]);
    assert_eq!(set(&flags, "team").changed_since(&old), ["direct", "escaped", "indirect"]);

    let mut newer = flags.clone();
    // Layout, comments and the place of a rule change nothing.
    newer[0].1 = flag(r#"{"if": [{"var": "staff"}, "on", "off"]}"#, r#", "$comment": "moved""#);
    newer[2].1 = newer[2].1.replace(' ', "  ");
    newer[3].0 = "new";
    newer[5].1 = flag("{}", r#", "defaultVariant": "on""#);
    assert_eq!(set(&newer, "staff").changed_since(&old), ["gone", "new", "plain"]);
}
