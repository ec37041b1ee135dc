//! Has the managers try a deployment on a copy of their store: for `--plan`, and before every real one.

use super::objects::name_of;
use super::renewal::succeed;
use super::support::Support;
use crate::client::Client;
use crate::commands::{plan, print};
use crate::compose::Service;
use crate::error::{CliError, Result};
use crate::json::{items, text};
use hyper::Method;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// A larger stack is deployed without a trial: one request may not have room for it.
const TRIAL_BYTES_MAX: usize = 512 << 10;

pub(super) struct Preview<'a> {
    pub(super) client: &'a Client,
    pub(super) support: &'a Support<'a>,
    pub(super) services: &'a [Service],
    /// The services that exist, by name.
    pub(super) present: &'a BTreeMap<String, Value>,
    pub(super) obsolete: &'a [&'a Value],
}

impl Preview<'_> {
    pub(super) async fn show(&self) -> Result<()> {
        // Each round finds the next link in the chains of `restart: true`.
        let mut renewed = BTreeSet::new();
        while self.services.iter().flat_map(|it| &it.dependencies).any(|it| it.restart) {
            let has_new_tasks = |plan: &Value| {
                let mut fields = items(&plan["Changes"]).iter().map(|it| text(&it["Field"]));
                fields.any(|field| field.starts_with("TaskTemplate"))
            };
            let found = self.names(&self.request(&renewed).await?, has_new_tasks).await?;
            if found.is_subset(&renewed) {
                break;
            }
            renewed.extend(found);
        }
        print(&self.support.planned().1)?;
        plan::show(self.client, &self.request(&renewed).await?).await
    }

    /// Fails if the managers would refuse any object. Returns the services whose specs stay as they are.
    pub(super) async fn check(&self) -> Result<BTreeSet<String>> {
        let request = self.request(&BTreeSet::new()).await?;
        if request.to_string().len() > TRIAL_BYTES_MAX {
            return Ok(BTreeSet::new());
        }
        match self.names(&request, |plan| plan["Action"] == "none").await {
            Err(CliError::Daemon { status: 400 | 409, message })
                if !message.contains("feature level") =>
            {
                let is_meant = |(index, service): &(usize, &Service)| {
                    [format!("`Services[{index}]"), format!("service `{}`:", service.name)]
                        .iter()
                        .any(|start| message.starts_with(start))
                };
                let meant = self.services.iter().enumerate().find(is_meant);
                let place = meant.map(|(_, it)| format!("{}: ", it.place)).unwrap_or_default();
                Err(CliError::Refused(format!("{place}{message}\nNothing was changed.")))
            }
            // Older managers make no plans. Any other trouble shows again in earnest.
            other => Ok(other.unwrap_or_default()),
        }
    }

    /// The services whose plans pass `test`.
    async fn names(&self, request: &Value, test: fn(&Value) -> bool) -> Result<BTreeSet<String>> {
        let answer: Value = self.client.own(Method::POST, "/plan").body(request).json().await?;
        let passed = items(&answer["Services"]).iter().filter(|plan| test(plan));
        Ok(passed.map(|plan| text(&plan["Name"]).to_owned()).collect())
    }

    /// `renewed` has the services that are known to get new tasks.
    async fn request(&self, renewed: &BTreeSet<String>) -> Result<Value> {
        let mut specs = Vec::new();
        for service in self.services {
            let mut spec = service.spec.clone();
            let follows =
                service.dependencies.iter().any(|it| it.restart && renewed.contains(&it.service));
            match self.present.get(&service.name) {
                Some(present) => {
                    succeed(self.client, self.support, &mut spec, present, follows).await?
                }
                None => self.support.link(&mut spec, None),
            };
            specs.push(spec);
        }
        let mut request = self.support.planned().0;
        request["Services"] = specs.into();
        request["Remove"] = self.obsolete.iter().map(|service| name_of(service)).collect();
        Ok(request)
    }
}
