//! Keeps this node's listener in sync with the settings of the access port.

use super::listener::Listener;
use super::requests::Requests;
use super::setup::{PortOptions, PortSetup};
use super::tls::{Tls, TlsError};
use crate::edge::table::Table;
use crate::error::chain;
use crate::state::Api;
use shoal_model::Timestamp;
use shoal_model::access::port::PortCheck;
use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// How soon a manager tries again to listen, for example while another program has the port.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How often an open port checks whether its certificate is due for renewal.
const RENEWAL_CHECK_PERIOD: Duration = Duration::from_secs(600);

/// The reason why a manager can't listen on the access port.
#[derive(Debug, thiserror::Error)]
enum ListenError {
    #[error("failed to listen on port {number}")]
    Socket {
        number: u16,
        #[source]
        err: io::Error,
    },
    #[error(transparent)]
    Tls(#[from] TlsError),
}

/// The port's number and the digest of its root certificate. When either changes, the existing
/// connections must end.
type PortIdentity = (u16, [u8; 32]);

/// Serves the port whenever it is open. Never returns; dropping the future closes the port.
pub(crate) async fn serve(options: PortOptions, api: Api, table: Table) {
    let PortOptions { ops, page, report } = options;
    let requests = Arc::new(Requests::new(api, table, page));
    let mut open: Option<(PortIdentity, Listener)> = None;
    loop {
        let changed = ops.setup_changed();
        let setup = ops.setup();
        let wanted = setup.as_ref().map(place_of);
        if let Some((_, listener)) = open.take_if(|(place, _)| Some(*place) != wanted) {
            listener.close().await;
            tracing::info!("the access port is closed");
        }
        let failure = setup.and_then(|setup| follow(&mut open, setup, &requests).err());
        let problem = failure.map(|err| chain(&err));
        let listening = open.as_ref().map(|(place, _)| *place);
        let check = PortCheck { listening, problem: problem.clone(), firewall: Vec::new() };
        let before = report.send_replace(check);
        if let Some(err) = problem.as_ref().filter(|_| problem != before.problem) {
            tracing::error!(err, "this manager does not serve the access port");
        }
        let pause = if problem.is_some() { RETRY_PAUSE } else { RENEWAL_CHECK_PERIOD };
        tokio::select! {
            () = changed => {}
            () = tokio::time::sleep(pause), if wanted.is_some() => {}
        }
    }
}

fn place_of(setup: &PortSetup) -> PortIdentity {
    (setup.port.number, shoal_transport::ca::sha256(&setup.port.root.certificate_der))
}

/// Opens the port or, if it is already open, updates its certificates from `setup`.
fn follow(
    open: &mut Option<(PortIdentity, Listener)>,
    setup: PortSetup,
    requests: &Arc<Requests>,
) -> Result<(), ListenError> {
    let now = Timestamp::from(SystemTime::now());
    if let Some((_, listener)) = open {
        if !listener.tls.borrow().is_current(&setup, now) {
            listener.tls.send_replace(Arc::new(Tls::new(setup, now)?));
        }
        return Ok(());
    }
    let place @ (number, _) = place_of(&setup);
    let listener = Listener::open(number, Tls::new(setup, now)?, Arc::clone(requests));
    *open = Some((place, listener.map_err(|err| ListenError::Socket { number, err })?));
    tracing::info!(port = number, "the access port is open");
    Ok(())
}
