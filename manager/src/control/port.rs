//! Opens and closes the access port. Each manager's daemon watches the store and updates its
//! listener.

use super::handler::{Call, Handler};
use shoal_model::access::port::PortView;
use shoal_model::control::request::{CloseAccessPort, GetAccessPort, OpenAccessPort};
use shoal_model::primitives::error::chain;
use shoal_rules::Failure;
use shoal_rules::access::port;
use shoal_rules::requests::port::{check_caller, closing, opening};
use shoal_store::State;
use shoal_transport::ca::site;

impl Handler for GetAccessPort {
    async fn handle(self, call: Call<'_>) -> Result<PortView, Failure> {
        Ok(port::view(call.state))
    }
}

impl Handler for OpenAccessPort {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        check_caller(&self, call.credential)?;
        let now = call.context.clock.now();
        let new_root = || {
            site::port_root(now).map_err(|err| {
                Failure::precondition(format!(
                    "failed to create the port's root certificate: {}",
                    chain(&err)
                ))
            })
        };
        let decide = |state: &State| Ok((opening(state, &self, &new_root)?, ()));
        call.context.propose_decided(call.state, decide).await
    }
}

impl Handler for CloseAccessPort {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let decide = |state: &State| Ok((closing(state)?, ()));
        call.context.propose_decided(call.state, decide).await
    }
}
