//! Reports whether this manager listens on the access port, and whether its firewall lets clients
//! reach that port.

use shoal_model::access::port::{CheckAccessPort, PortCheck, SETTLE_TIME_MAX};
use shoal_overlay_net::Transport;
use shoal_overlay_net::local::firewall::{Firewall, ListenPort};
use tokio::sync::watch;

/// Returns the state of the access port. It first waits briefly for the expected state, because
/// this manager's store may lag behind the requester's.
pub(crate) async fn check(
    mut reports: watch::Receiver<PortCheck>,
    question: CheckAccessPort,
) -> PortCheck {
    let settled = reports.wait_for(|report| report.listening == question.expected);
    drop(tokio::time::timeout(SETTLE_TIME_MAX, settled).await);
    current(&reports).await
}

/// The state of the listener now.
pub(crate) async fn current(reports: &watch::Receiver<PortCheck>) -> PortCheck {
    let report = reports.borrow().clone();
    let Some((number, _)) = report.listening else { return report };
    let port = ListenPort::new(Transport::Tcp, number);
    let read = move || Firewall::read().ok().map(|firewall| firewall.closed_ports([port]));
    let firewall = shoal_spawn::spawn_blocking(read).await.ok().flatten().unwrap_or_default();
    PortCheck { firewall, ..report }
}
