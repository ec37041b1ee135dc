//! The leader's side of a request.

use crate::context::Context;
use shoal_model::access::Access;
use shoal_model::control::Request;
use shoal_model::{CredentialId, NodeId};
use shoal_rules::Failure;
use shoal_rules::access::Sight;
use shoal_store::State;

/// A request that the leader can execute.
pub(super) trait Handler: Request {
    async fn handle(self, call: Call<'_>) -> Result<Self::Response, Failure>;
}

/// The context of one attempt at a request.
#[derive(Clone, Copy)]
pub(super) struct Call<'a> {
    pub(super) context: &'a Context,
    /// A view of the store that holds every write acknowledged before the request.
    pub(super) state: &'a State,
    pub(super) caller: NodeId,
    /// The user's permissions, according to the grants in `state`.
    pub(super) access: &'a Access,
    /// The credential that the user has logged in with. `None` for root.
    pub(super) credential: Option<CredentialId>,
    /// An earlier attempt may have taken effect, so finding that effect is success.
    pub(super) repeated: bool,
}

impl<'a> Call<'a> {
    /// Returns a filter for the objects that the user can see.
    pub(super) const fn sight(self) -> Sight<'a> {
        Sight { state: self.state, access: self.access }
    }
}
