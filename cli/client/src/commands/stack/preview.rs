//! Has the managers try a deployment on a copy of their store: for `--plan`, and before every real one.

use super::objects::{id_of, name_of, warn_of};
use super::renewal::{owes_restart, succeed};
use super::support::Support;
use crate::client::Client;
use crate::commands::{plan, print};
use crate::compose::Service;
use crate::error::{CliError, Result};
use crate::json::{items, text};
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
    /// The ids of the services that new data for a secret does not update by itself.
    pub(super) spared: &'a [String],
}

/// The names of services, by what a deployment will do to them.
#[derive(Default)]
pub(super) struct Outcome {
    pub(super) unchanged: BTreeSet<String>,
    /// They get new tasks.
    pub(super) renewed: BTreeSet<String>,
}

impl Outcome {
    fn of(answer: &Value) -> Self {
        let mut outcome = Self::default();
        for plan in items(&answer["Services"]) {
            let name = text(&plan["Name"]).to_owned();
            let mut fields = items(&plan["Changes"]).iter().map(|it| text(&it["Field"]));
            if plan["Action"] == "none" {
                outcome.unchanged.insert(name);
            } else if fields.any(|field| field.starts_with("TaskTemplate")) {
                outcome.renewed.insert(name);
            }
        }
        outcome
    }
}

impl Preview<'_> {
    pub(super) async fn show(&self) -> Result<()> {
        let mut answer = self.trial(usize::MAX).await?;
        warn_of(
            "the plan",
            &std::mem::replace(&mut answer["Warnings"], Value::Array(Vec::new())),
            self.support.told,
        );
        print(&self.support.planned().1)?;
        plan::report(&answer)
    }

    /// Fails if the managers would refuse any object.
    pub(super) async fn check(&self) -> Result<Outcome> {
        match self.trial(TRIAL_BYTES_MAX).await {
            Err(CliError::Daemon { status: 400 | 409, message, .. })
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
            // Older managers don't support plans. Any other error comes up again in the real deployment.
            other => Ok(Outcome::of(&other.unwrap_or_default())),
        }
    }

    /// The managers' plan, or null if the request has more than `bytes_max`.
    async fn trial(&self, bytes_max: usize) -> Result<Value> {
        let mut renewed = BTreeSet::new();
        // Each extra round follows the next link in the chains of `restart: true`.
        loop {
            let request = self.request(&renewed).await?;
            if request.to_string().len() > bytes_max {
                return Ok(Value::Null);
            }
            let answer = plan::ask(self.client, &request).await?;
            let found = &Outcome::of(&answer).renewed - &renewed;
            let mut links = self.services.iter().flat_map(|it| &it.dependencies);
            if !links.any(|it| it.restart && found.contains(&it.service)) {
                return Ok(answer);
            }
            renewed.extend(found);
        }
    }

    /// `renewed` has the services that are known to get new tasks.
    async fn request(&self, renewed: &BTreeSet<String>) -> Result<Value> {
        let (mut specs, mut newest_secrets) = (Vec::new(), Vec::new());
        for service in self.services {
            let mut spec = service.spec.clone();
            let follows = owes_restart(service, self.present)
                || service
                    .dependencies
                    .iter()
                    .any(|it| it.restart && renewed.contains(&it.service));
            match self.present.get(&service.name) {
                Some(present) => {
                    let renewal = succeed(self.client, self.support, &mut spec, present, follows);
                    newest_secrets.extend(renewal.await?.newest_secrets.then(|| id_of(present)));
                }
                None => drop(self.support.link(&mut spec, None)),
            }
            specs.push(spec);
        }
        let mut request = self.support.planned().0;
        request["Services"] = specs.into();
        request["Spare"] = self.spared.into();
        request["NewestSecrets"] = newest_secrets.into();
        request["Remove"] = self.obsolete.iter().map(|service| name_of(service)).collect();
        Ok(request)
    }
}
