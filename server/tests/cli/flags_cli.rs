//! Tests `quorate flags` as users type it, against a `dev` cluster.
//!
//! Not here: which documents are valid and how flags are evaluated (`core/flags`).

mod page;

use std::{
    fs,
    path::Path,
    process::{Command, Output},
};

use serde_json::{Value, json};

use crate::{
    dev::{BINARY, Dev},
    support::wait,
};

struct Setup {
    cluster: Dev,
    dir: tempfile::TempDir,
}

/// Returns a document with `banner`, and the flag `checkout`, which a rule turns on for one plan.
fn document(plan: &str, banner: &str) -> String {
    let document = json!({"flags": {
        "checkout": {
            "state": "ENABLED",
            "variants": {"old": "v1", "new": "v2"},
            "defaultVariant": "old",
            "targeting": {"if": [{"==": [{"var": "plan"}, plan]}, "new", null]},
        },
        "banner": {"state": "ENABLED", "variants": {"text": banner}, "defaultVariant": "text"},
    }});
    format!("{document:#}\n")
}

impl Setup {
    fn new() -> Self {
        let dir = tempfile::tempdir().expect("a folder");
        let setup =
            Self { cluster: Dev::start(&dir.path().join("data"), &["--nodes", "1"], false), dir };
        setup.write("app.json", document("pro", "hello"));
        setup
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::write(self.dir.path().join(name), content).expect("writable");
    }

    fn command(&self, line: &str) -> Command {
        let folder = Path::new(BINARY).parent().expect("a folder").display().to_string();
        let path = format!("{folder}:{}", std::env::var("PATH").unwrap_or_default());
        let mut command = Command::new("sh");
        command
            .args(["-c", line])
            .current_dir(self.dir.path())
            .env("PATH", path)
            .env("USER", "ann");
        command
            .env("QUORATE_ENDPOINTS", &self.cluster.endpoints)
            .env("XDG_CONFIG_HOME", self.dir.path());
        command.env_remove("QUORATE_AUTH").env_remove("QUORATE_TOKEN");
        command
    }

    fn shell(&self, line: &str) -> Output {
        self.command(line).output().expect("there is a shell")
    }

    /// Runs a line that must succeed, and returns its standard output.
    fn run(&self, line: &str) -> String {
        let output = self.shell(line);
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).expect("UTF-8")
    }

    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.run(&format!("{line} -o json"))).expect("JSON")
    }

    /// Runs a line that must fail with this exit code, and returns the error.
    fn error(&self, line: &str, code: i32) -> String {
        let output = self.shell(line);
        let text = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(code), "{line}: {text}");
        text
    }

    /// Runs a line that must succeed, and returns its standard error.
    fn remarks(&self, line: &str) -> String {
        let output = self.shell(line);
        let text = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "{line}: {text}");
        text
    }

    fn stored(&self, part: &str) -> Vec<Value> {
        self.json(&format!("quorate ls /flags/.history/app/{part}"))
            .as_array()
            .expect("a list")
            .clone()
    }
}

#[test]
fn a_flag_is_checked_published_evaluated_and_rolled_back() {
    let setup = Setup::new();
    assert!(setup.run("quorate flags check app.json").contains("valid"));
    assert_eq!(setup.run("quorate flags ls"), "");
    let error = setup.error("quorate flags get app", 6);
    assert!(error.contains("no flag set app") && error.contains("quorate flags set"), "{error}");

    let output = setup.shell("quorate flags set app app.json --message \"checkout for 10%\"");
    let remarks = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && remarks.contains("banner, checkout"), "{remarks}");
    assert_eq!(String::from_utf8_lossy(&output.stdout), "app has version 1 now\n");
    assert_eq!(setup.run("quorate flags get app"), document("pro", "hello"));
    assert_eq!(
        setup.run("quorate get /flags/app"),
        document("pro", "hello"),
        "devices read the same"
    );
    assert!(setup.run("quorate flags set app app.json").contains("already"));
    for (number, banner) in [(2, "two"), (3, "three")] {
        setup.write("next.json", document("pro", banner));
        let remarks = setup
            .remarks(&format!("quorate flags set app - --message 'banner {number}' < next.json"));
        assert!(remarks.contains("banner") && !remarks.contains("checkout"), "{remarks}");
    }
    setup.write("next.json", document("free", "three"));
    setup.run("quorate flags set app next.json");

    let difference = setup.run("quorate flags diff app 3 4");
    assert!(
        difference.starts_with("checkout: changed\n") && !difference.contains("banner"),
        "{difference}"
    );
    assert!(difference.contains("\"pro\"\n") && difference.contains("\"free\"\n"), "{difference}");
    assert_eq!(setup.run("quorate flags diff app 3"), difference, "the current version is 4");
    assert_eq!(setup.run("quorate flags diff app 4"), "");
    let with_file = setup.json("quorate flags diff app app.json");
    assert_eq!(with_file[0]["name"], "banner", "{with_file}");
    assert_eq!(with_file[0]["new"]["variants"]["text"], "hello");

    let remarks = setup.remarks("quorate flags rollback app 3");
    assert!(remarks.contains("checkout"), "{remarks}");
    assert_eq!(setup.run("quorate flags get app"), document("pro", "three"));
    assert_eq!(setup.run("quorate flags get app 4"), document("free", "three"));
    let log = setup.json("quorate flags log app");
    let column = |name: &str| {
        log.as_array().expect("a list").iter().map(|row| row[name].clone()).collect::<Vec<_>>()
    };
    assert_eq!(column("version"), [5, 4, 3, 2, 1]);
    assert_eq!(
        column("message"),
        ["rollback to version 3", "", "banner 3", "banner 2", "checkout for 10%"]
    );
    assert_eq!(log[0]["rollback_to"], 3);
    assert!(log[0]["who"].as_str().is_some_and(|who| who.starts_with("ann@")), "{log}");
    assert!(column("time_ms").iter().all(|time| time.as_u64() > Some(0)), "{log}");
    assert!(setup.run("quorate flags log app").contains("checkout for 10%"));
    assert_eq!(setup.stored("documents").len(), 4, "a rollback stores no second copy");

    let line = r#"quorate flags eval app checkout --context '{"targetingKey":"ann","plan":"pro"}'"#;
    let text = setup.run(line);
    for expected in ["\"v2\"", "new", "TARGETING_MATCH", "/flags/checkout/targeting/if/0"] {
        assert!(text.contains(expected), "{text}");
    }
    assert_eq!(setup.json(line)["rule"], json!({"==": [{"var": "plan"}, "pro"]}));
    assert_eq!(setup.json("quorate flags eval app checkout")["value"], "v1");
    assert_eq!(setup.json("quorate flags ls")[0]["set"], "app");
    let error = setup.error("quorate flags get web", 6);
    assert!(error.contains("there are app"), "{error}");
    let error = setup.error("quorate flags rollback web 1", 6);
    assert!(error.contains("there are app"), "{error}");
    let error = setup.error("quorate flags get app 9", 6);
    assert!(error.contains("no version 9; there are 1 to 5"), "{error}");
}

#[test]
fn files_are_evaluated_and_checked_without_a_server() {
    let dir = tempfile::tempdir().expect("a folder");
    let run = |arguments: &[&str]| {
        // An endpoint that can't be reached.
        let mut command = Command::new(BINARY);
        command.args(arguments).current_dir(dir.path()).env("QUORATE_ENDPOINTS", "no endpoint");
        let output = command.output().expect("the binary runs");
        let text = [output.stdout, output.stderr].concat();
        (output.status.code(), String::from_utf8(text).expect("UTF-8"))
    };
    fs::write(dir.path().join("app.json"), document("pro", "hello")).expect("writable");
    let (code, text) =
        run(&["flags", "eval", "--file", "app.json", "checkout", "--context", r#"{"plan":"pro"}"#]);
    assert!(code == Some(0) && text.contains("\"v2\""), "{text}");
    fs::write(dir.path().join("now.json"), {
        let rule = json!({"if": [{">": [{"var": "$flagd.timestamp"}, 1_700_000_000]}, "a", "b"]});
        json!({
            "flags": {"x": {"state": "ENABLED", "variants": {"a": 1, "b": 2}, "targeting": rule}},
        })
        .to_string()
    })
    .expect("writable");
    let (_, text) = run(&["flags", "eval", "--file", "now.json", "x", "-o", "json"]);
    assert_eq!(serde_json::from_str::<Value>(&text).expect("JSON")["value"], 1);
    for (arguments, code, named) in [
        (&["--file", "app.json", "chekout"][..], 6, "did you mean \"checkout\"?"),
        (&["--file", "app.json", "checkout", "--context", "plan=pro"], 2, "not valid JSON"),
        (&["--file", "app.json", "checkout", "--context", "[]"], 2, "JSON object"),
        (&["--file", "none.json", "checkout"], 2, "none.json can't be read"),
        (&["checkout"], 2, "--file"),
        (&["app", "checkout", "--context", "a", "--context=b"], 2, "cannot be used multiple times"),
    ] {
        let (found, text) = run(&[&["flags", "eval"], arguments].concat());
        assert!(found == Some(code) && text.contains(named), "{arguments:?}: {text}");
    }
    let (code, text) =
        run(&["--context", "staging", "flags", "eval", "app", "checkout", "--context", "{}"]);
    assert!(code == Some(2) && text.contains("quorate context use"), "{text}");

    let wrong = document("pro", "hello").replacen("ENABLED", "ON", 1).replace("\"var\"", "\"vra\"");
    fs::write(dir.path().join("wrong.json"), wrong).expect("writable");
    let (code, text) = run(&["flags", "check", "wrong.json"]);
    assert_eq!(code, Some(2), "{text}");
    for expected in [
        "line ",
        "/flags/checkout/state",
        "expected \"ENABLED\" or \"DISABLED\"",
        "did you mean \"var\"?",
    ] {
        assert!(text.contains(expected), "{text}");
    }
    let mut command = Command::new(BINARY);
    let output = command
        .args(["flags", "check", "wrong.json", "-o", "json"])
        .current_dir(dir.path())
        .output();
    let problems: Value =
        serde_json::from_slice(&output.expect("the binary runs").stdout).expect("JSON");
    assert_eq!(problems["valid"], false);
    assert!(problems["problems"][0]["line"].as_u64() > Some(1), "{problems}");
}

#[test]
fn documents_are_stored_as_utf_8_up_to_1_mib() {
    let setup = Setup::new();
    let plain = document("pro", "grüße");
    setup.write("plain.json", &plain);
    setup.write("marked.json", format!("\u{feff}{plain}"));
    let wide: Vec<u8> =
        [0xFF, 0xFE].into_iter().chain(plain.encode_utf16().flat_map(u16::to_le_bytes)).collect();
    setup.write("wide.json", wide);
    for name in ["marked", "wide"] {
        setup.run(&format!("quorate flags set {name} {name}.json"));
        assert_eq!(setup.run(&format!("quorate flags get {name}")), plain);
    }

    let filled = |bytes: usize| plain.clone() + &" ".repeat(bytes - plain.len());
    setup.write("full.json", filled(1024 * 1024));
    setup.run("quorate flags set app full.json");
    setup.run("quorate flags set app app.json");
    setup.run("quorate flags rollback app 1");
    assert_eq!(setup.run("quorate flags get app").len(), 1024 * 1024);

    setup.write("over.json", filled(1024 * 1024 + 1));
    let error = setup.error("quorate flags set app over.json", 2);
    assert!(error.contains("1048577 bytes") && error.contains("at most 1048576"), "{error}");
    setup.write("wrong.json", plain.replace("ENABLED", "ON"));
    let error = setup.error("quorate flags set app wrong.json", 2);
    assert!(error.contains("/flags/checkout/state"), "{error}");
    assert_eq!(
        setup.json("quorate flags log app").as_array().map(Vec::len),
        Some(3),
        "nothing invalid is recorded"
    );

    let error = setup.error("quorate flags set .app app.json", 2);
    assert!(error.contains("not beginning with a dot"), "{error}");
}

#[test]
fn one_concurrent_publisher_wins_and_the_others_get_a_conflict() {
    let setup = Setup::new();
    setup.run("quorate flags set app app.json");
    let names: Vec<String> = (0..8).map(|number| format!("banner {number}")).collect();
    for (number, banner) in names.iter().enumerate() {
        setup.write(&format!("{number}.json"), document("pro", banner));
    }
    let outputs: Vec<Output> = std::thread::scope(|scope| {
        let publish = |number| {
            let setup = &setup;
            scope.spawn(move || {
                setup.shell(&format!(
                    "quorate flags set app {number}.json --version 1 -m 'banner {number}'"
                ))
            })
        };
        let all: Vec<_> = (0..names.len()).map(publish).collect();
        all.into_iter().map(|thread| thread.join().expect("no panic")).collect()
    });
    let winners: Vec<usize> =
        (0..outputs.len()).filter(|&number| outputs[number].status.success()).collect();
    let [winner] = winners[..] else { panic!("{outputs:?}") };

    for output in outputs.iter().filter(|output| !output.status.success()) {
        let text = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(4), "{text}");
        for expected in [
            "version 2 by ann@",
            &format!("\"banner {winner}\""),
            "Nothing was written",
            "flags diff app 1",
        ] {
            assert!(text.contains(expected), "{expected:?} is missing: {text}");
        }
    }
    assert_eq!(setup.run("quorate flags get app"), document("pro", &names[winner]));

    // Without --version, each command either publishes its own version or is refused.
    let published = std::thread::scope(|scope| {
        let publish = |number| {
            let setup = &setup;
            scope.spawn(move || {
                setup.shell(&format!("quorate flags set app {number}.json")).status.code()
            })
        };
        let all: Vec<_> =
            (0..names.len()).filter(|&number| number != winner).map(publish).collect();
        let codes: Vec<_> =
            all.into_iter().map(|thread| thread.join().expect("no panic")).collect();
        assert!(codes.iter().all(|code| [Some(0), Some(4)].contains(code)), "{codes:?}");
        codes.iter().filter(|code| **code == Some(0)).count()
    });
    let log = setup.json("quorate flags log app");
    assert_eq!(log.as_array().map(Vec::len), Some(2 + published));

    for version in 1..=2 + published {
        setup.run(&format!("quorate flags get app {version}"));
    }
}

#[test]
fn a_change_by_other_means_is_noticed_and_recorded() {
    let setup = Setup::new();
    setup.run("quorate flags set app app.json --message first");
    setup.write("other.json", document("free", "other"));
    setup.run("quorate set /flags/app --file other.json");
    for line in ["quorate flags log app", "quorate flags get app"] {
        let remarks = setup.remarks(line);
        assert!(
            remarks.contains("changed without `quorate flags`") && remarks.lines().count() == 1,
            "{line}: {remarks}"
        );
    }
    let error = setup.error("quorate flags set app app.json --version 1", 4);
    assert!(error.contains("changed without `quorate flags`"), "{error}");
    setup.write("next.json", document("free", "next"));
    setup.run("quorate flags set app next.json --message second");
    let log = setup.json("quorate flags log app");
    assert_eq!(log[1]["message"], "changed without `quorate flags`", "{log}");
    assert_eq!(
        (&log[0]["message"], &log[1]["who"], &log[2]["message"]),
        (&json!("second"), &Value::Null, &json!("first"))
    );
    assert_eq!(setup.run("quorate flags get app 2"), document("free", "other"));
    assert_eq!(setup.remarks("quorate flags log app"), "");

    // A flag set that was deleted can be restored.
    setup.run("quorate rm /flags/app");
    assert!(setup.remarks("quorate flags log app").contains("removed"));
    setup.run("quorate flags rollback app 3");
    assert_eq!(setup.run("quorate flags get app"), document("free", "next"));
    // A flag set without a history.
    setup.run("quorate create /flags/web --file other.json");
    setup.run("quorate flags set web next.json");
    assert_eq!(setup.run("quorate flags get web 1"), document("free", "other"));
}

#[test]
fn old_versions_and_their_documents_are_removed() {
    let setup = Setup::new();
    for number in 0..6 {
        setup.write("next.json", document("pro", &format!("banner {}", number % 4)));
        setup.run("quorate flags set app next.json --keep 3");
    }

    let versions: Vec<Value> = setup
        .json("quorate flags log app")
        .as_array()
        .expect("a list")
        .iter()
        .map(|row| row["version"].clone())
        .collect();
    assert_eq!(versions, [6, 5, 4]);
    assert_eq!(setup.stored("documents").len(), 3);
    for version in 4..=6 {
        assert_eq!(
            setup.run(&format!("quorate flags get app {version}")),
            document("pro", &format!("banner {}", (version - 1) % 4))
        );
    }

    let error = setup.error("quorate flags rollback app 2", 6);
    assert!(error.contains("there are 4 to 6"), "{error}");
}

#[test]
fn a_document_must_match_the_schema_of_its_set() {
    let setup = Setup::new();
    setup.run("quorate flags set app app.json");
    let text = |limit: u32| json!({"maxLength": limit, "type": "string"});
    let schema = |limit| {
        let banner = json!({"properties": {"variants": {"additionalProperties": text(limit)}}});
        json!({"properties": {"flags": {"required": ["banner"], "properties": {"banner": banner}}}})
            .to_string()
    };

    let error = setup.error("quorate flags schema app", 6);
    assert!(error.contains("quorate flags schema app FILE"), "{error}");
    setup.write("schema.json", schema(5));
    assert_eq!(setup.remarks("quorate flags schema app schema.json"), "");
    assert_eq!(setup.run("quorate flags schema app"), schema(5));

    setup.write("long.json", document("pro", "good morning"));
    let error = setup.error("quorate flags set app long.json", 2);
    assert!(
        error.contains("/flags/banner/variants/text") && error.contains("5 characters"),
        "{error}"
    );

    setup.run("quorate flags schema app --remove");
    setup.run("quorate flags set app long.json");
    setup.run("quorate flags rollback app 1");
    let remarks = setup.remarks("quorate flags schema app schema.json");
    assert_eq!(remarks, "");

    let error = setup.error("quorate flags rollback app 2", 2);
    assert!(error.contains("/flags/banner/variants/text"), "{error}");
    setup.write("far.json", r#"{"$ref": "https://schemas.invalid/flags.json"}"#);
    let error = setup.error("quorate flags schema app far.json", 2);
    assert!(
        error.contains("https://schemas.invalid/flags.json") && error.contains("$defs"),
        "{error}"
    );
}

#[test]
fn control_characters_of_others_reach_no_terminal() {
    let setup = Setup::new();
    setup.run(
        "quorate flags set app app.json --message \"$(printf 'red \\033[31m\\nand \\302\\233 \
         more')\"",
    );
    for line in ["quorate flags log app", "quorate flags log app -o json"] {
        let text = setup.run(line);
        assert!(
            text.contains("red")
                && !text.trim_end().contains(|c: char| c.is_control() && c != '\n'),
            "{text:?}"
        );
    }
    assert_eq!(
        setup.json("quorate flags log app")[0]["message"],
        "red \u{1b}[31m\nand \u{9b} more"
    );
}

#[test]
fn publishers_and_devices_need_only_their_grants() {
    let setup = Setup::new();
    let token = |line: &str| {
        let token = setup.json(line);
        format!("QUORATE_TOKEN={} quorate", token["secret"].as_str().expect("a secret"))
    };
    setup.run("quorate flags set web app.json");
    wait("the cluster to have grants", || {
        setup.shell("quorate access grant world:anyone read /none").status.success()
    });
    let phone = token("quorate token create phone --grant read:/flags/app --expires 90d");
    let writer = token(
        "quorate token create writer --grant write:/flags/app --grant write:/flags/.history/app",
    );
    let both = "--grant read:/flags/app --grant write:/flags/app --grant read:/flags/.history/app \
                --grant write:/flags/.history/app";
    let publisher = token(&format!("quorate token create publisher {both}"));
    setup.run("quorate access mode granted");

    setup.run(&format!("{publisher} flags set app app.json --message 'by a token'"));
    setup.write("next.json", document("free", "next"));
    setup.run(&format!("{publisher} flags set app next.json --keep 1"));
    let log: Value =
        serde_json::from_str(&setup.run(&format!("{publisher} flags log app -o json")))
            .expect("JSON");
    assert_eq!((&log[0]["who"], &log[0]["version"]), (&json!("token:publisher"), &json!(2)));
    setup.error(&format!("{publisher} flags set web next.json"), 5);

    assert_eq!(setup.run(&format!("{phone} flags get app")), document("free", "next"));
    assert!(setup.run(&format!("{phone} flags eval app checkout")).contains("\"v1\""));
    for (line, missing) in [
        (
            format!("{phone} flags log app"),
            "token:phone needs these grants for app: read:/flags/.history/app.",
        ),
        (format!("{phone} flags get app 2"), "read:/flags/.history/app"),
        (
            format!("{phone} flags set app app.json"),
            "write:/flags/app, read:/flags/.history/app, write:/flags/.history/app",
        ),
        (format!("{writer} flags set app app.json"), "read:/flags/app, read:/flags/.history/app"),
        (format!("{phone} flags get web"), "/flags/web"),
        ("quorate flags set app app.json".into(), "Connect with a token or a certificate"),
    ] {
        let error = setup.error(&line, 5);
        assert!(error.contains(missing), "{line}: {error}");
    }
}

#[test]
fn names_of_flags_cannot_begin_a_line() {
    let setup = Setup::new();
    let forged = "a\nforged: line";
    let flag = json!({"state": "ENABLED", "variants": {"on": true}, "defaultVariant": "on"});
    setup.write("names.json", json!({"flags": {forged: flag}}).to_string());
    setup.write("wrong.json", json!({"flags": {forged: 1}}).to_string());
    setup.run("quorate flags set app app.json");

    for text in [
        setup.remarks("quorate flags set app names.json"),
        setup.run("quorate flags diff app 1 2"),
        setup.error("quorate flags eval app unknown", 6),
        setup.remarks("quorate flags rollback app 1"),
        setup.error("quorate flags check wrong.json", 2),
    ] {
        assert!(text.contains("a\\nforged: line") && !text.contains("\nforged"), "{text}");
    }
}

#[test]
fn endless_files_and_rules_are_refused() {
    let setup = Setup::new();
    for line in [
        "quorate flags check /dev/zero",
        "yes | quorate flags check -",
        "quorate flags eval --file /dev/zero f",
    ] {
        let text = setup.error(line, 2);
        assert!(text.contains("expected at most 1048576"), "{text}");
    }

    let endless = (0..6).fold(json!(true), |body, _| json!({"all": [vec![1; 100], body]}));
    let flag =
        json!({"state": "ENABLED", "variants": {"true": 1, "false": 0}, "targeting": endless});
    setup.write("slow.json", json!({"flags": {"f": flag}}).to_string());
    let text = setup.error("quorate flags eval --file slow.json f", 1);
    assert!(text.contains("too many steps"), "{text}");
}

#[test]
fn a_file_in_yaml_is_checked_evaluated_compared_and_published_as_json() {
    let setup = Setup::new();
    let yaml = "flags:\n  banner:\n    state: ENABLED\n    variants: {on: true, off: false}\n    \
                defaultVariant: off\n";
    setup.write("app.yaml", yaml);
    setup.write("next.yml", yaml.replace("Variant: off", "Variant: on"));

    assert_eq!(setup.run("quorate flags check app.yaml"), "app.yaml is valid: 1 flag\n");
    assert!(setup.run("quorate flags eval --file next.yml banner").contains("true"));
    setup.run("quorate flags set app - < app.yaml");
    let stored: Value = serde_json::from_str(&setup.run("quorate flags get app")).expect("JSON");
    assert_eq!(stored["flags"]["banner"]["defaultVariant"], "off");
    assert!(setup.run("quorate flags diff app next.yml").contains("banner: changed"));
}
