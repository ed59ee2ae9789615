//! Tests who may administrate: every call on the client port, without a permission and with each
//! way to have one.
//!
//! Not here: ACLs of znodes (client.rs), certificates themselves (tls.rs).

mod proxies;
mod revocation;

use std::path::PathBuf;

use prost::Message;
use prost_types::FileDescriptorSet;
use quorate_client::{
    Client,
    admin::Admin,
    model::{Acl, Code, Identity, SessionId},
};
use quorate_server::{
    access::Administrators,
    auth::of_credential,
    node::NodeOptions,
    testing::{Certificates, LocalCluster},
};
use tonic::{client::Grpc, transport::Endpoint};
use tonic_prost::ProstCodec;

/// Only the super user `super:secret` and the certificate `CN=ops` may administrate.
fn guarded(options: &mut NodeOptions) {
    let superuser = of_credential("digest", b"super:secret").expect("well-formed");
    options.superuser = Some(superuser.clone());
    options.administrators = Administrators {
        everybody: false,
        identities: vec![superuser, Identity::new("x509", "CN=ops")],
        socket: PathBuf::from("admin.sock"),
    };
}

#[tokio::test]
async fn every_call_that_administrates_is_refused_without_a_permission() {
    let cluster = LocalCluster::start_with(1, guarded).await.expect("starts");
    let address = cluster.target().replace("quorate://", "http://");
    let channel =
        Endpoint::from_shared(address).expect("well-formed").connect().await.expect("connects");
    let descriptors = FileDescriptorSet::decode(quorate_proto::DESCRIPTORS).expect("our own");
    let mut open = Vec::new();
    let mut closed = 0;
    for service in descriptors.file.iter().flat_map(|file| &file.service) {
        // `Session` has ACLs, and other nodes use a separate port.
        if !["Cluster", "Recipes", "Access"].contains(&service.name()) {
            continue;
        }
        for method in &service.method {
            let path = format!("/quorate.v1.{}/{}", service.name(), method.name());
            let mut client = Grpc::new(channel.clone());
            client.ready().await.expect("the connection stays open");
            let uri = path.parse().expect("a path");
            let answer =
                client.unary(tonic::Request::new(()), uri, ProstCodec::<(), ()>::default()).await;
            match answer {
                Err(status) if status.code() == tonic::Code::PermissionDenied => {
                    assert!(status.message().contains("access.admins"), "{path}: {status}");
                    closed += 1;
                }
                _ => open.push(path),
            }
        }
    }

    let expected = ["Cluster/Status", "Recipes/List", "Access/WhoAmI", "Access/Test"];
    assert_eq!(open, expected.map(|call| format!("/quorate.v1.{call}")));
    assert!(closed > 15, "{closed} calls are closed");
}

#[tokio::test]
async fn the_super_user_a_listed_certificate_and_the_local_socket_may_administrate() {
    let certificates = Certificates::new();
    let cluster = LocalCluster::secure_with(1, guarded, |at| certificates.node(at as u64 + 1))
        .await
        .expect("starts");
    let ca = certificates.client_ca().display().to_string();
    let of = |name: &str| {
        let (cert, key) = certificates.client(name);
        format!("{}?ca={ca}&cert={}&key={}", cluster.target(), cert.display(), key.display())
    };
    let refused = Admin::new(&of("billing"))
        .expect("well-formed")
        .sessions(SessionId(0), 1)
        .await
        .expect_err("is refused");
    assert_eq!(refused.code(), Code::NoAuth);
    assert!(refused.to_string().contains("x509:CN=billing"), "{refused}");
    Admin::new(&of("ops"))
        .expect("well-formed")
        .sessions(SessionId(0), 1)
        .await
        .expect("is listed");
    let superuser =
        Admin::new(&of("billing")).expect("well-formed").credential("digest", "super:secret");
    superuser.sessions(SessionId(0), 1).await.expect("shows the credential");

    let socket = format!("unix:{}", cluster.dir(0).join("admin.sock").display());
    Admin::new(&socket)
        .expect("well-formed")
        .sessions(SessionId(0), 1)
        .await
        .expect("can open the socket");
    // A connection through the socket has every permission, also for znodes.
    let ann =
        Client::builder().digest("ann", "secret").connect(&of("billing")).await.expect("connects");
    ann.create("/vault", "gold").acl(Acl::creator()).await.expect("creates");
    let operator = Client::connect(&socket).await.expect("connects");
    assert_eq!(operator.get("/vault").await.expect("reads").data.as_deref(), Some(&b"gold"[..]));
}
