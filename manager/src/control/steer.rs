//! Manual control of a service: pause, resume or abort its update, roll back to an earlier version,
//! run a job now.

use super::handler::{Call, Handler};
use shoal_model::control::request::SteerService;
use shoal_rules::Failure;
use shoal_rules::requests::steer::steer;
use shoal_store::State;

impl Handler for SteerService {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let is_lost = |image: &shoal_model::image::reference::Reference| {
            call.context.lost_images.has(call.state, image)
        };
        shoal_rules::cluster::old_images::check_steering(call.state, &self, &is_lost)?;
        let decide =
            |state: &State| Ok((steer(state, &self, call.repeated, call.context.clock.now())?, ()));
        call.context.propose_decided(call.state, decide).await
    }
}
