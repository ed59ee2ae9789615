//! Tests subjects as Java writes them, invalid files, and handshakes that must fail.

use std::{fs, path::PathBuf, time::Duration};

use quorate_model::NodeId;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{testing::Certificates, *};
use crate::config::{TlsClient, TlsPeer};

const HOUR: Duration = Duration::from_secs(3_600);

fn error(config: config::Tls) -> String {
    Tls::load(&config).expect_err("must be refused").to_string()
}

/// Writes a text to a file and returns its path.
fn put(dir: &TempDir, name: &str, text: &str) -> PathBuf {
    let path = dir.path().join(name);
    fs::write(&path, text).expect("a file");
    path
}

#[test]
fn subjects_are_written_as_javas_x500principal_writes_them() {
    // The certificates were created by openssl. The expected subjects come from OpenJDK 17:
    // X509Certificate.getSubjectX500Principal().getName().
    let written = certificates(include_bytes!("subjects.pem")).expect("three certificates");
    let written: Vec<String> =
        written.iter().map(|der| Certificate::read(der).expect("a certificate").subject).collect();
    assert_eq!(
        written,
        [
            r"1.2.840.113549.1.9.1=#16056140622e63,CN=app\=1 \#x,OU=a+OU=b,O=Example\, Inc.,L=München,ST=Bayern,C=DE",
            r#"CN=\ lead and trail\ ,UID=u1+CN=Jöhn \"Q\" \<x\>\;\\\ ,DC=example,DC=org"#,
            r"2.5.4.42=#0c014a,2.5.4.4=#0c03446f65,2.5.4.12=#0c024472,STREET=Road 1,2.5.4.5=#13023737,CN=\#start",
        ]
    );
}

#[test]
fn files_are_read_as_editors_save_them() {
    let made = Certificates::new();
    let dir = TempDir::new().expect("a folder");
    let mut tls = made.node(1);
    let text = |path: &PathBuf| fs::read_to_string(path).expect("made");
    tls.client.cert = put(&dir, "marked.crt", &format!("\u{feff}{}", text(&tls.client.cert)));
    tls.client.key = put(&dir, "windows.key", &text(&tls.client.key).replace('\n', "\r\n"));
    let wide: Vec<u8> = format!("\u{feff}{}", text(&tls.client.ca))
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    tls.client.ca = dir.path().join("wide.crt");
    fs::write(&tls.client.ca, wide).expect("a file");
    Tls::load(&tls).expect("the same certificates");
}

#[test]
fn a_certificate_speaks_for_its_member_under_every_id_that_it_gets() {
    let made = Certificates::new();
    let tls = Tls::load(&made.node(3)).expect("good");
    let certificate = tls.peer().expect("is on").certificate();
    assert_eq!(
        (certificate.members.as_slice(), certificate.subject.as_str()),
        (&[3][..], "CN=quorate node 3")
    );
    assert!(certificate.hosts.contains(&"127.0.0.1".to_owned()));
    assert!(
        certificate.is_valid_for(NodeId(3))
            && certificate.is_valid_for(NodeId(7 * MEMBERS_MAX + 3))
    );
    assert!(
        !certificate.is_valid_for(NodeId(2))
            && !certificate.is_valid_for(NodeId(0))
            && !certificate.is_valid_for(NodeId(3 * MEMBERS_MAX))
    );

    let client = tls.client().expect("is on").certificate();
    assert!(!client.is_valid_for(NodeId(3)), "what clients see is of no use among peers");
    assert_eq!(
        tls.expiries().iter().map(|(endpoint, _)| *endpoint).collect::<Vec<_>>(),
        ["client", "peer"]
    );
}

#[test]
fn files_that_are_wrong_are_named_with_what_is_wrong() {
    let made = Certificates::new();
    let other = Certificates::new();
    let good = made.node(1);
    let peer = |change: &dyn Fn(&mut TlsPeer)| {
        let mut tls = good.clone();
        change(&mut tls.peer);
        error(tls)
    };

    let client = |change: &dyn Fn(&mut TlsClient)| {
        let mut tls = good.clone();
        change(&mut tls.client);
        error(tls)
    };

    let missing = peer(&|peer| peer.key = "/nowhere/x.key".into());
    assert!(
        missing.starts_with("tls.peer.key is /nowhere/x.key, which cannot be read"),
        "{missing}"
    );

    let swapped = peer(&|peer| peer.cert.clone_from(&peer.key));
    assert!(swapped.contains("holds a private key, and no certificate"), "{swapped}");
    let no_key = peer(&|peer| peer.key.clone_from(&peer.cert));
    assert!(no_key.contains("holds no private key in PEM"), "{no_key}");

    let dir = TempDir::new().expect("a folder");
    let old_form = "-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: \
        AES-256-CBC,00\n\nAAAA\n-----END RSA PRIVATE KEY-----\n";
    let sealed = client(&|client| client.key = put(&dir, "sealed.key", old_form));
    assert!(sealed.contains("holds an encrypted private key; decrypt it first"), "{sealed}");

    let curve = client(&|client| client.key = put(&dir, "p521.key", include_str!("p521.key")));
    assert!(curve.contains("a type that isn't supported; use RSA"), "{curve}");
    let foreign_key = client(&|client| client.key = other.node(1).client.key);
    assert!(foreign_key.contains("is not the key of"), "{foreign_key}");

    let foreign_ca = peer(&|peer| peer.ca = other.node(1).peer.ca);
    assert!(foreign_ca.contains("is not signed by the CA in"), "{foreign_ca}");
    let no_ca = client(&|client| client.ca.clone_from(&client.cert));
    assert!(no_ca.contains("which is no CA"), "{no_ca}");

    let ca = client(&|client| client.cert.clone_from(&client.ca));
    assert!(ca.contains("is the certificate of a CA"), "{ca}");

    // A certificate for a node's clients names no member.
    let nobody = made.issue("nobody", |peers, _| peers.server(1, &[], HOUR));
    let nobody = peer(&|peer| (peer.cert, peer.key) = nobody.clone());
    assert!(nobody.contains("names no member") || nobody.contains("another purpose"), "{nobody}");

    let old = made.issue("old", |_, clients| clients.server(1, &[], Duration::from_secs(1)));
    let old = client(&|client| (client.cert, client.key) = old.clone());
    assert!(old.contains(" expired on "), "{old}");
}

#[test]
fn a_key_that_others_may_read_is_a_warning() {
    use std::os::unix::fs::PermissionsExt;
    let made = Certificates::new();
    let config = made.node(1);
    assert_eq!(Tls::load(&config).expect("good").warnings(), Vec::<String>::new());
    fs::set_permissions(&config.peer.key, fs::Permissions::from_mode(0o644)).expect("ours");
    let warnings = Tls::load(&config).expect("good all the same").warnings();
    assert!(warnings.len() == 1 && warnings[0].contains("chmod 600"), "{warnings:?}");
}

#[test]
fn a_key_of_root_may_be_read_by_a_group_of_the_process() {
    use std::os::unix::fs::{MetadataExt, PermissionsExt};
    let own_groups = [65_532];
    assert!(files::is_private(0o440, 0, 65_532, &own_groups));
    for (mode, owner, group) in
        [(0o444, 0, 65_532), (0o460, 0, 65_532), (0o440, 0, 100), (0o440, 1_000, 65_532)]
    {
        assert!(!files::is_private(mode, owner, group, &own_groups), "{mode:o} {owner} {group}");
    }

    let made = Certificates::new();
    let key = made.node(1).peer.key;
    fs::set_permissions(&key, fs::Permissions::from_mode(0o440)).expect("ours");
    let belongs_to_root = fs::metadata(&key).expect("a file").uid() == 0;
    assert_eq!(files::key_warning(&key).is_none(), belongs_to_root);
}

#[test]
fn a_certificate_that_ends_soon_is_a_warning() {
    let made = Certificates::new();
    let mut config = made.node(1);
    let soon = made.issue("soon", |_, clients| clients.server(1, &[], 5 * 24 * HOUR));
    (config.client.cert, config.client.key) = soon;
    let warnings = Tls::load(&config).expect("good").warnings();
    assert!(warnings.len() == 1 && warnings[0].contains("expires in 4 days"), "{warnings:?}");
}

#[test]
fn files_are_taken_again_when_they_changed_and_are_good() {
    let made = Certificates::new();
    let config = made.node(1);
    let tls = Tls::load(&config).expect("good");
    let endpoint = tls.client().expect("is on");
    let before = endpoint.certificate();
    tls.reload();
    assert_eq!(endpoint.certificate(), before);

    // The new certificate without its key: the old pair stays in use, and there is a warning for
    // the operator.
    let fresh =
        made.issue("fresh", |_, clients| clients.server(9, &["fresh.example".into()], HOUR));
    let cert = fs::read_to_string(&fresh.0).expect("made");
    let key = fs::read_to_string(&fresh.1).expect("made");
    fs::write(&config.client.cert, cert).expect("ours");
    tls.reload();
    assert_eq!(endpoint.certificate(), before);
    assert!(
        tls.warnings().iter().any(|text| text.contains("is not the key of")),
        "{:?}",
        tls.warnings()
    );

    fs::write(&config.client.key, key).expect("ours");
    tls.reload();
    assert_eq!(endpoint.certificate().hosts, ["fresh.example"]);
    assert!(
        tls.warnings().iter().all(|text| !text.contains("is not the key of")),
        "{:?}",
        tls.warnings()
    );
}

/// Connects one endpoint to the other in memory, and returns the result of each.
async fn meet(
    server: &TlsEndpoint,
    client: &TlsEndpoint,
    node: Option<u64>,
) -> (io::Result<Secured>, io::Result<Certificate>) {
    let (client_end, server_end) = tokio::io::duplex(1 << 16);
    let dial = async {
        let (mut stream, certificate) =
            client.dial(Box::new(client_end), "127.0.0.1:1", node.map(NodeId)).await?;
        // In TLS 1.3 a client learns only with the first answer that its own certificate was
        // refused.
        stream.write_all(b"?").await?;
        stream.read_u8().await.map_err(explained)?;
        Ok(certificate)
    };
    let accept = async {
        let mut secured = server.accept(Box::new(server_end), ApplicationProtocol::Http2).await?;
        secured.stream.read_u8().await?;
        secured.stream.write_all(b"!").await?;
        Ok(secured)
    };

    tokio::join!(accept, dial)
}

#[tokio::test]
async fn peers_trust_only_their_ca_and_the_member_that_they_expect() {
    let made = Certificates::new();
    let other = Certificates::new();
    let endpoint =
        |made: &Certificates, id| Tls::load(&made.node(id)).expect("good").peer().expect("is on");
    let one = endpoint(&made, 1);
    let two = endpoint(&made, 2);
    let stranger = endpoint(&other, 2);
    let (accepted, dialled) = meet(&one, &two, Some(1)).await;
    assert_eq!(accepted.expect("is accepted").certificate.expect("was shown").members, [2]);
    assert_eq!(dialled.expect("is trusted").members, [1]);
    assert!(meet(&one, &two, None).await.1.is_ok(), "by its host's name");

    let error = meet(&one, &two, Some(3)).await.1.expect_err("another member").to_string();
    assert_eq!(error, "its certificate is for member 1, not for member 3");
    let (accepted, dialled) = meet(&one, &stranger, Some(1)).await;
    assert!(dialled.expect_err("another CA").to_string().contains("no CA that is trusted here"));
    assert!(accepted.is_err());
    let (one_end, other_end) = tokio::io::duplex(1 << 16);
    let (named, _) = tokio::join!(
        two.dial(Box::new(one_end), "elsewhere:1", None),
        one.accept(Box::new(other_end), ApplicationProtocol::Http2)
    );
    let named = named.err().expect("another host").to_string();
    assert!(named.contains("not for elsewhere, but for"), "{named}");
}

#[tokio::test]
async fn plain_text_is_answered_with_an_alert_or_accepted() {
    let made = Certificates::new();
    let mut config = made.node(1);

    for plain_too in [false, true] {
        config.client.plain_too = plain_too;
        let endpoint = Tls::load(&config).expect("good").client().expect("is on");
        for protocol in
            [ApplicationProtocol::Http2, ApplicationProtocol::ZooKeeper, ApplicationProtocol::Http1]
        {
            let (mut client, server) = tokio::io::duplex(1 << 10);
            client.write_all(b"ruok").await.expect("fits");
            client.shutdown().await.expect("is open");

            let accepted = endpoint.accept(Box::new(server), protocol).await;
            if plain_too && protocol != ApplicationProtocol::Http1 {
                let mut secured = accepted.expect("is accepted");
                let mut received = [0; 4];
                secured.stream.read_exact(&mut received).await.expect("all of it");
                assert_eq!((&received, secured.certificate), (b"ruok", None));
            } else {
                assert!(accepted.expect_err("TLS alone").to_string().contains("plain text"));
                let mut answer = Vec::new();
                client.read_to_end(&mut answer).await.expect("closed");
                assert_eq!(answer, ALERT);
            }
        }
    }
}

#[test]
fn certificates_with_the_keys_of_others_are_no_authorities() {
    let dir = TempDir::new().expect("a folder");
    let one = authority("one", HOUR).expect("made");
    let path = put(&dir, "ca.pem", &one.cert);
    assert!(files::roots("tls.peer", &path, one.cert.as_bytes()).is_ok());
    assert!(Authority::read(&one.cert, "no key").is_err());
    assert!(Authority::read("no certificate", &one.key).is_err());
}
