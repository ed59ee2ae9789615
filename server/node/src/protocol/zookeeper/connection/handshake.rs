//! The start of a connection: a four-letter word, or the request that opens or attaches a session.

use std::future::poll_fn;

use bytes::{Bytes, BytesMut};
use quorate_common::{auth::Caller, counters::Proto, error::RequestError};
use quorate_jute::{
    ConnectRequest, ConnectResponse, begin_frame, codes::PASSWORD_BYTES, end_frame, take_frame,
};
use quorate_model::{Code, SessionId, Zxid, limits};
use quorate_seam::Stream;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::{Instant, timeout, timeout_at},
};

use super::{CATCH_UP, Driver, STUCK};
use crate::protocol::{
    RegisteredConnection, reach,
    zookeeper::{ZooKeeperService, words},
};

/// The name of this module in the log and in `log.level`.
const LOG_TARGET: &str = "quorate_server::protocol::zookeeper::connection::handshake";

/// Serves one accepted connection until it is closed.
pub(in crate::protocol::zookeeper) async fn run(
    service: &ZooKeeperService,
    mut io: Stream,
    caller: Caller,
) {
    let mut input = BytesMut::new();
    let limit = service.settings.max_buffer_bytes;
    let first = match timeout(STUCK, first_frame(&mut io, &mut input, limit)).await {
        Ok(Some(first)) => first,
        // Nothing complete arrived in time, the client disconnected, or the frame has an impossible
        // length.
        Ok(None) | Err(_) => return,
    };

    let frame = match first {
        First::Frame(frame) => frame,
        First::Word(word) => {
            if let Ok(Some(text)) = timeout(STUCK, words::answer(word, service, &caller)).await {
                let _ = timeout(STUCK, async {
                    io.write_all(text.as_bytes()).await?;
                    io.shutdown().await
                })
                .await;
            }
            return;
        }
    };

    let Ok(request) = ConnectRequest::decode(&frame) else { return };
    let mut response = ConnectResponse {
        password: Bytes::from_static(&[0; PASSWORD_BYTES]),
        read_only: request.read_only.map(|_| false),
        ..ConnectResponse::default()
    };

    let opened = match open(service, &caller, &request).await {
        Ok(opened) => Some(opened),
        Err(error) => {
            let registry = &service.services.registry;
            let code = error.code.name();
            tracing::warn!(
                target: LOG_TARGET,
                node = %registry.node(),
                peer = caller.address,
                code,
                detail = %error,
                "connection refused"
            );
            registry.meters().refuse_connection(error.code);
            service.services.refused(&caller, &error);
            // Only these two mean that the session has ended; after other errors the client tries
            // another server.
            if !matches!(error.code, Code::SessionExpired | Code::AuthFailed) {
                return;
            }
            None
        }
    };

    let mut output = BytesMut::new();
    let at = begin_frame(&mut output);
    let attached =
        opened.as_ref().and_then(|(connection, password)| Some((connection.attached()?, password)));
    if let Some((attached, password)) = attached {
        response.session = attached.session.0 as i64;
        response.timeout_ms = attached.timeout_ms as i32;
        response.password = password.clone();
    }
    response.encode(&mut output);
    end_frame(&mut output, at);

    match opened {
        Some((connection, _)) => {
            let Some(mut driver) = Driver::new(service, &connection, &caller, io, input, output)
            else {
                return;
            };
            poll_fn(|cx| driver.poll(cx)).await;
            let _ = timeout(STUCK, driver.io.shutdown()).await;
        }
        None => {
            let _ = timeout(STUCK, async {
                io.write_all(&output).await?;
                io.shutdown().await
            })
            .await;
        }
    }
}

enum First {
    Frame(Bytes),
    Word([u8; 4]),
}

async fn first_frame(io: &mut Stream, input: &mut BytesMut, limit: usize) -> Option<First> {
    loop {
        if let Some(word) = input.first_chunk::<4>()
            && word.iter().all(u8::is_ascii_lowercase)
        {
            return Some(First::Word(*word));
        }
        match take_frame(input, limit) {
            Ok(Some(frame)) => return Some(First::Frame(frame)),
            Ok(None) => {}
            Err(_) => return None,
        }
        match io.read_buf(input).await {
            Ok(0) | Err(_) => return None,
            Ok(_) => {}
        }
    }
}

/// Opens or attaches the session, and returns its password.
async fn open(
    service: &ZooKeeperService,
    caller: &Caller,
    request: &ConnectRequest,
) -> Result<(RegisteredConnection, Bytes), RequestError> {
    let services = &service.services;
    let wait = Instant::now() + CATCH_UP;
    // A restarted node must not show an older state than it showed before it stopped.
    let recovered = tokio::select! {
        biased;
        recovered = timeout_at(Instant::now() + STUCK, services.handle.recovered()) => {
            matches!(recovered, Ok(Ok(())))
        }
        () = services.reads.reader().out_of_service() => false,
    };
    if !recovered {
        return Err(services.registry.proposer().no_leader());
    }
    reach(&services.handle, Zxid(u64::try_from(request.last_zxid_seen).unwrap_or(0)), wait).await?;

    let connection =
        services.register(Proto::ZooKeeper, caller, "zookeeper".into(), caller.identities()?)?;

    if request.session == 0 {
        let mut bytes = [0; 16 + PASSWORD_BYTES];
        services.random.fill(&mut bytes);
        let (nonce, password) = bytes.split_at(16);
        let nonce = u128::from_be_bytes(nonce.try_into().expect("sixteen bytes"));
        let requested = u32::try_from(request.timeout_ms).unwrap_or(0);
        let timeout_ms = requested.clamp(
            service.settings.min_session_timeout_ms,
            service.settings.max_session_timeout_ms,
        );
        let timeout_ms =
            timeout_ms.clamp(limits::SESSION_TIMEOUT_MIN_MS, limits::SESSION_TIMEOUT_MAX_MS);
        services.open(&connection, nonce, password, timeout_ms).await?;
        return Ok((connection, Bytes::copy_from_slice(password)));
    }

    if request.password.len() != PASSWORD_BYTES {
        return Err(RequestError::from(Code::AuthFailed));
    }
    services.attach(&connection, SessionId(request.session as u64), &request.password).await?;
    Ok((connection, request.password.clone()))
}
