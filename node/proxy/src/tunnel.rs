//! WebSockets and other upgrades. *Invariant:* no byte passes before the backend has agreed with
//! status 101.

use crate::client_body::ClientBody;
use crate::headers::has_item;
use crate::reply::Content;
use crate::shared::Connection;
use crate::task::Lease;
use hyper::body::Incoming;
use hyper::header::{self, HeaderMap, HeaderValue};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper::{Request, Response, StatusCode, Version};
use hyper_util::rt::TokioIo;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// A client's request to switch to another protocol.
pub(crate) struct UpgradeRequest {
    protocol: HeaderValue,
    client: OnUpgrade,
}

impl UpgradeRequest {
    /// Returns the request's upgrade, if it asks for one. An upgrade to another HTTP version is
    /// ignored, because the requests in such a tunnel would bypass every route's access control.
    pub(crate) fn of(request: &mut Request<ClientBody>) -> Option<Self> {
        let protocol = request.headers().get(header::UPGRADE)?.clone();
        let name = protocol.to_str().ok()?.to_ascii_lowercase();
        let is_allowed = request.version() == Version::HTTP_11
            && has_item(request.headers(), header::CONNECTION, "upgrade")
            && !name.contains([',', ' ', '\t'])
            && !["h2", "http", "tls"].iter().any(|start| name.starts_with(start));
        is_allowed.then(|| Self { protocol, client: hyper::upgrade::on(request) })
    }

    pub(crate) fn announce(&self, headers: &mut HeaderMap) {
        announce(headers, self.protocol.clone());
    }

    /// Starts the tunnel, given a response with status 101. The tunnel holds no lease on the task,
    /// because it never ends on its own and so would delay every update.
    pub(crate) async fn grant(
        self,
        mut response: Response<Incoming>,
        mut lease: Lease,
        connection: &Arc<Connection>,
    ) -> Result<Response<Content>, StatusCode> {
        // An upgrade is refused while the request has an unread body. The client and the task would
        // disagree on where the other protocol begins.
        if connection.activity.has_unread_body() {
            return Err(StatusCode::BAD_GATEWAY);
        }
        let wanted = self.protocol.to_str().unwrap_or_default();
        let link =
            lease.link.take().filter(|_| has_item(response.headers(), header::UPGRADE, wanted));
        let mut link = link.ok_or(StatusCode::BAD_GATEWAY)?;
        link.close_gently();
        let backend = link
            .driving(hyper::upgrade::on(&mut response))
            .await
            .map_err(|_| StatusCode::BAD_GATEWAY)?;
        let granted = response.headers().get(header::UPGRADE).cloned();
        crate::headers::strip_hop_by_hop(response.headers_mut());
        announce(response.headers_mut(), granted.unwrap_or(self.protocol));
        connection.activity.become_tunnel();
        let connection = Arc::clone(connection);
        drop(shoal_spawn::spawn(async move {
            if let Ok(client) = self.client.await {
                relay(client, backend, &connection).await;
            }
        }));
        Ok(response.map(|_| Content::Own(None)))
    }
}

fn announce(headers: &mut HeaderMap, protocol: HeaderValue) {
    // `Upgrade` is capitalized, because some programs compare this value case-sensitively.
    headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(header::UPGRADE, protocol);
}

async fn relay(client: Upgraded, backend: Upgraded, connection: &Connection) {
    let (from_client, to_client) = tokio::io::split(TokioIo::new(client));
    let (from_backend, to_backend) = tokio::io::split(TokioIo::new(backend));
    let both = async {
        tokio::try_join!(
            copy(from_client, to_backend, connection),
            copy(from_backend, to_client, connection)
        )
    };
    let silent = async {
        loop {
            let deadline =
                connection.activity.last_move() + connection.shared.limits.stream_silence;
            if deadline <= tokio::time::Instant::now() {
                return;
            }
            tokio::time::sleep_until(deadline).await;
        }
    };
    tokio::select! {
        _ = both => {}
        () = silent => {}
    }
}

/// Copies one direction of a tunnel. The buffer starts small, since most tunnels carry little data.
async fn copy(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    connection: &Connection,
) -> std::io::Result<()> {
    let mut buffer = vec![0; 1024];
    loop {
        let count = from.read(&mut buffer).await?;
        if count == 0 {
            return to.shutdown().await;
        }
        connection.activity.moved();
        to.write_all(&buffer[..count]).await?;
        to.flush().await?;
        if count == buffer.len() {
            buffer.resize(16 * 1024, 0);
        }
    }
}
