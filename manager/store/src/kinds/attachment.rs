//! Attachments: the addresses of a container that belongs to no service.

use crate::indexes::Indexes;
use crate::networks::check_endpoint;
use crate::rules::{Rules, invalid};
use crate::state::State;
use crate::table::Indexed;
use shoal_model::Attachment;
use shoal_model::messages::netstate::EndpointId;
use shoal_model::store::command::{ObjectKey, Rejection};
use std::collections::BTreeSet;

impl Indexed for Attachment {
    fn add_to(&self, indexes: &mut Indexes) {
        indexes.attachments_by_node.insert((self.node_id, self.container_id));
        indexes.add_endpoints(&self.endpoints, EndpointId::Container(self.container_id));
    }

    fn remove_from(&self, indexes: &mut Indexes) {
        indexes.attachments_by_node.remove(&(self.node_id, self.container_id));
        indexes.remove_endpoints(&self.endpoints, EndpointId::Container(self.container_id));
    }
}

impl Rules for Attachment {
    fn forbidden_change(&self, before: &Self) -> Option<&'static str> {
        (self.node_id != before.node_id).then_some("a container can't move to another node")
    }

    fn check(&self, state: &State, _before: Option<&Self>) -> Result<(), Rejection> {
        let id = self.container_id;
        let key = ObjectKey::Attachment(id);
        let mut networks = BTreeSet::new();
        for endpoint in &self.endpoints {
            let network = state.network(endpoint.network_id);
            if !network.is_some_and(|network| network.spec.attachable) {
                return Err(invalid(key, "its network is not attachable"));
            }
            if !networks.insert(endpoint.network_id) {
                return Err(invalid(key, "it is attached to the same network twice"));
            }
            check_endpoint(state, endpoint, self.node_id, EndpointId::Container(id))
                .map_err(|reason| invalid(key, reason))?;
        }
        Ok(())
    }
}
