//! Decides which services' requests and paths a caller may see.
//!
//! Access is tied to the service id. A user who takes over the name or the route of a removed
//! service gets none of its records. Those are visible only to admins.

use crate::error::{ApiError, ApiResult};
use http::StatusCode;
use shoal_model::access::{Access, Role};
use shoal_model::route::failed_requests::{FailedRequest, ReadFailedRequests};
use shoal_model::{Service, ServiceId};
use std::collections::{BTreeMap, BTreeSet};

/// The services and paths that one caller may see in one query.
pub(super) struct Sight {
    services: BTreeMap<ServiceId, SeenService>,
    has_removed: bool,
}

struct SeenService {
    name: String,
    shows_paths: bool,
    /// The routes that currently do not record paths. Paths that they recorded earlier are hidden
    /// too.
    hiding_routes: BTreeSet<String>,
}

impl Sight {
    /// `services` are the services that the caller has asked for and may see. `is_all` is true if
    /// the caller specified no service.
    pub(super) fn new(access: &Access, services: &[Service], is_all: bool) -> Self {
        let seen = |service: &Service| {
            let hiding = service.spec.routes.iter().filter(|route| route.options.hides_paths);
            let seen = SeenService {
                name: service.spec.name.clone(),
                shows_paths: access.role_in(service.stack()) >= Some(Role::Deployer),
                hiding_routes: hiding.map(|route| route.key.to_string()).collect(),
            };
            (service.id, seen)
        };
        Self {
            services: services.iter().map(seen).collect(),
            has_removed: is_all && access.is_admin(),
        }
    }

    /// Restricts the query to the caller's services. A path filter could confirm a guess at a
    /// hidden path, so such a query searches only the services whose paths the caller may see.
    pub(super) fn confine(&self, question: ReadFailedRequests) -> ApiResult<ReadFailedRequests> {
        let searched =
            self.services.iter().filter(|(_, it)| it.shows_paths || question.path.is_none());
        let ids: BTreeSet<ServiceId> = searched.map(|(id, _)| *id).collect();
        if ids.is_empty() && !self.services.is_empty() {
            let text = "permission denied: only the stack's deployers and admins can see request \
                 paths: leave out `path`";
            return Err(ApiError::new(StatusCode::FORBIDDEN, text));
        }
        Ok(ReadFailedRequests { services: (!self.has_removed).then_some(ids), ..question })
    }

    /// Removes from the record what the caller must not see. This must run before any grouping.
    pub(super) fn visible(&self, mut record: FailedRequest) -> FailedRequest {
        let mut shows_path = self.has_removed;
        if let Some(service) = self.services.get(&record.service_id) {
            shows_path = service.shows_paths && !service.hiding_routes.contains(&record.route);
            // The service name becomes part of a command, so it is taken from the service object
            // rather than trusted from the node.
            record.service.clone_from(&service.name);
        }
        record.path.take_if(|_| !shows_path);
        record
    }

    /// Whether the service still exists.
    pub(super) fn has(&self, service_id: ServiceId) -> bool {
        self.services.contains_key(&service_id)
    }
}
