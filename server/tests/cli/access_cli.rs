//! Tests `access`, `role`, `token` and `audit` on the command line as users type them, against
//! three nodes with TLS.
//!
//! Not here: what each grant allows (grants.rs).

use std::{
    path::Path,
    process::{Command, Output},
    time::Instant,
};

use serde_json::Value;

use crate::{
    serve::{BINARY, Three},
    support::TIMEOUT,
};

struct Setup {
    dir: tempfile::TempDir,
    nodes: Three,
    endpoints: String,
}

impl Setup {
    fn new() -> Self {
        let dir = tempfile::tempdir().expect("a folder");
        for line in [
            "cert ca --dir c",
            "cert node --dir c --id 1 --host 127.0.0.1",
            "cert client --dir c --name billing",
            "cert client --dir c --name ann",
        ] {
            let output = Command::new(BINARY)
                .args(line.split(' '))
                .current_dir(dir.path())
                .output()
                .expect("it runs");
            assert!(output.status.success(), "{line}: {output:?}");
        }

        let file = |name: &str| dir.path().join("c").join(name).display().to_string();
        let set = [
            format!("tls.client.cert={}", file("node-1-client.crt")),
            format!("tls.client.key={}", file("node-1-client.key")),
            format!("tls.client.ca={}", file("client-ca.crt")),
        ];
        let flags: Vec<&str> = set.iter().flat_map(|setting| ["--set", setting]).collect();
        let nodes = Three::start(|_| "true".into(), &flags);
        let hosts: Vec<&str> = nodes.nodes.iter().map(|node| node.client.as_str()).collect();
        let endpoints = format!("quorates://{}?ca={}", hosts.join(","), file("client-ca.crt"));
        let setup = Self { dir, nodes, endpoints };
        let members = setup.until("cluster init");
        assert!(setup.nodes.nodes.iter().all(|node| members.contains(&node.client)), "{members}");
        setup
    }

    /// Runs a line in a shell, with the cluster's settings in the environment.
    fn shell(&self, line: &str) -> Output {
        let folder = Path::new(BINARY).parent().expect("a folder").display().to_string();
        let path = format!("{folder}:{}", std::env::var("PATH").unwrap_or_default());
        let mut command = Command::new("sh");
        command.args(["-c", line]).current_dir(self.dir.path()).env("PATH", path);
        command.env("QUORATE_ENDPOINTS", &self.endpoints).env("XDG_CONFIG_HOME", self.dir.path());
        command
            .env_remove("QUORATE_AUTH")
            .env_remove("QUORATE_TOKEN")
            .output()
            .expect("there is a shell")
    }

    fn says(&self, line: &str) -> String {
        let output = self.shell(line);
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    fn refused(&self, line: &str, code: i32) -> String {
        let output = self.shell(line);
        let text = [output.stdout, output.stderr].concat();
        let text = String::from_utf8_lossy(&text).into_owned();
        assert_eq!(output.status.code(), Some(code), "{line}: {text}");
        text
    }

    /// Repeats a command until it succeeds, and returns its output. A new cluster needs a moment.
    fn until(&self, arguments: &str) -> String {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let output = self.shell(&format!("quorate {arguments}"));
            if output.status.success() {
                return String::from_utf8_lossy(&output.stdout).into_owned();
            }
            assert!(
                Instant::now() < deadline,
                "{arguments}: {}",
                String::from_utf8_lossy(&output.stderr)
            );
            std::thread::sleep(std::time::Duration::from_millis(50));
        }
    }
}

#[test]
fn operators_services_and_devices_get_their_permissions() {
    let setup = Setup::new();
    assert!(setup.says("quorate whoami").contains("127.0.0.1"));
    setup.until("access grant x509:CN=billing write /billing");
    let no = setup.refused("quorate access test x509:CN=billing write /orders", 5);
    assert!(
        no.contains("no") && no.contains("quorate access grant x509:CN=billing write /orders"),
        "{no}"
    );
    assert!(setup.says("quorate access test x509:CN=billing write /billing/2026").contains("yes"));
    setup.says("quorate role create operator members backup sessions");
    setup.says("quorate role give operator x509:CN=ann");
    let ann = "--tls-cert c/client-ann.crt --tls-key c/client-ann.key";
    let who = setup.shell(&format!("quorate whoami {ann}"));
    assert!(String::from_utf8_lossy(&who.stderr).contains("operator"), "{who:?}");
    let token = setup.says("quorate token create ci --grant read:/config --expires 30d -o json");
    let token: Value = serde_json::from_str(&token).expect("JSON");
    let secret = token["secret"].as_str().expect("it is shown");
    assert!(!setup.says("quorate token ls").contains(secret));

    setup.says("quorate create /config v1 && quorate create /orders && quorate create /billing");
    let granted = setup.says("quorate access mode granted 2>&1");
    assert!(
        granted.contains("Warning: ") && granted.contains("access.trust_loopback = false"),
        "{granted}"
    );
    assert!(setup.says("quorate cluster status").contains("access.trust_loopback = false"));
    assert!(setup.says(&format!("QUORATE_TOKEN={secret} quorate get /config")).contains("v1"));
    let refused = setup.refused(&format!("QUORATE_TOKEN={secret} quorate set /config v2"), 5);
    assert!(refused.contains("token:ci has no permission write for /config"), "{refused}");
    let billing = "--tls-cert c/client-billing.crt --tls-key c/client-billing.key";
    setup.says(&format!("quorate set /billing 1 {billing}"));
    let refused = setup.refused(&format!("quorate set /orders 1 {billing}"), 5);
    assert!(refused.contains("quorate access grant x509:CN=billing write /orders"), "{refused}");
    let log = setup.says("quorate audit tail -n 100");
    assert!(
        log.contains("denied") && log.contains("/orders") && log.contains("create token ci"),
        "{log}"
    );
    assert!(!log.contains(secret));

    // A user name can't pass for another entry, nor for another identity.
    setup.refused(
        "quorate get /orders --auth \"digest:eve,ip=1$(printf '\\nforged') entry:secret\"",
        5,
    );
    let log = setup.says("quorate audit tail");
    assert!(
        log.contains(r#""digest:eve,ip=1\nforged entry"#) && !log.contains("\nforged"),
        "{log}"
    );

    // Invalid input is refused, and the error names the next step.
    for (line, code, named) in [
        ("quorate access grant x509:billing read", 2, "x509:CN=billing"),
        ("quorate access grant x509:CN=a reed /a", 2, "there are read, write"),
        ("quorate access grant x509:CN=a read a", 2, "is no path"),
        ("quorate access grant x509:CN=a backup /a", 2, "whole cluster"),
        ("quorate access grant token:none read", 6, "token create none"),
        ("quorate role give nobody x509:CN=a", 6, "role create nobody"),
        ("quorate token create ci", 4, "revoke it first"),
        ("quorate token create old --expires 0d", 2, "expire at once"),
        ("quorate context add x quorate://h?token=qt_x", 2, "QUORATE_TOKEN"),
        (
            "quorate get /config --endpoints db1.example:2281 --auth token:qt_secret",
            2,
            "without encryption",
        ),
    ] {
        let text = setup.refused(line, code);
        assert!(text.contains(named) && !text.contains("qt_secret"), "{line}: {text}");
    }
    setup.says("quorate token revoke ci");
    let refused = setup.refused(&format!("QUORATE_TOKEN={secret} quorate get /config"), 5);
    assert!(refused.contains("revoked"), "{refused}");
    // If all permissions are lost, the socket still gives access.
    let socket = setup.nodes.dirs[0].path().join("admin.sock");
    setup.says(&format!("quorate access mode open --endpoints unix:{}", socket.display()));
    // A revoked certificate.
    setup.says("quorate cert revoke c/client-billing.crt --dir c");
    setup.says("quorate cert revoke c/client-ann.crt --dir c");
    let listed = setup.says("cat c/client-ca.crl");
    assert!(listed.contains("X509 CRL"), "{listed}");
}
