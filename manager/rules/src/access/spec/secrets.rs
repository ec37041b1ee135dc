//! Checks secrets and configs. A template reads only the files of its own task, so templates need
//! no separate rule.

use super::check::Check;
use crate::access::backup_keys::is_reserved;
use crate::access::exceptions::{has_lent_keys, lends};
use shoal_model::access::allowance::Allowed;
use shoal_model::ingress::certificate::SECRET_LABEL;
use shoal_model::secret::{OnChange, SecretKind, SecretRef, SecretSpec};
use shoal_model::stack::{SecretData, StackSecret};
use shoal_model::{Secret, SecretId};

impl Check<'_> {
    /// Checks a secret or config that is created, changed or removed.
    pub(crate) fn secret(&mut self, spec: &SecretSpec) {
        let SecretSpec { kind, name, labels, on_change, templated: _ } = spec;
        // Any `on_change` is allowed: a signal goes to the tasks that use the secret.
        let (OnChange::Restart | OnChange::Signal(_) | OnChange::Nothing) = on_change;
        self.begin(kind.as_str(), name);
        let stored = self.state.secret_by_name(*kind, name);
        self.name(name, stored.map(Secret::stack));
        let own = stored.filter(|stored| self.is_own(stored.stack()));
        if own.is_none() {
            self.stack_label(labels);
        }
        self.labels("Labels", labels, own.map(|own| &own.spec.labels), &[]);
        let what = "change this secret or config, because the cluster itself uses it";
        self.admins_only(self.serves_cluster(*kind, name), "Name", what);
        // A service in another stack that uses the secret or config may have more privileges, and
        // its config controls what it does. So only an admin can change such a secret or config.
        let is_lent = own.is_some_and(|own| {
            self.state.secret_users(own.id).any(|user| self.is_foreign(user.stack()))
        });
        self.admins_only(
            is_lent,
            "Name",
            "change this secret or config, because another stack uses it",
        );
    }

    pub(super) fn stack_secret(&mut self, declared: &StackSecret) {
        let StackSecret { spec, data } = declared;
        self.begin(spec.kind.as_str(), &spec.name);
        let stored = self.state.secret_by_name(spec.kind, &spec.name);
        let own = stored.filter(|stored| self.is_own(stored.stack()) && stored.spec == *spec);
        let is_unchanged = match data {
            // A deployer may declare the secret that the stack's backups use, because declaring it
            // exposes its data to no task.
            SecretData::External if self.opens_own_backups(spec) => return,
            SecretData::External => return self.used_secret("Name", spec.kind, &spec.name),
            SecretData::New(data) => own.is_some_and(|own| own.newest.data == *data),
            SecretData::Unknown => own.is_some(),
            SecretData::Written { id, revision } => {
                // A rollback copies the data from the secret with this id, so the id is checked.
                self.secret_id("Data", *id, spec.kind, &spec.name);
                own.is_some_and(|own| (own.id, own.newest.number) == (*id, *revision))
            }
        };
        if !is_unchanged && !self.is_stored() {
            self.secret(spec);
        }
    }

    pub(super) fn secret_ref(&mut self, used: &SecretRef) {
        // The remaining fields only say where the file appears in the container.
        let SecretRef {
            kind,
            id,
            name,
            target: _,
            uid: _,
            gid: _,
            mode: _,
            revision: _,
            is_variable: _,
        } = used;
        let field = match kind {
            SecretKind::Secret => "Secrets",
            SecretKind::Config => "Configs",
        };
        self.used_secret(field, *kind, name);
        self.secret_id(field, *id, *kind, name);
    }

    pub(super) fn used_secret(&mut self, field: &str, kind: SecretKind, name: &str) {
        if self.may_use_secret(kind, name) {
            return;
        }
        let own = self.state.secret_by_name(kind, name).filter(|it| self.is_own(it.stack()));
        let is_lent = kind == SecretKind::Secret && self.allowed.iter().any(|it| lends(it, name));
        let is_key = |own: &Secret| self.is_copy_of_lent(own) || is_reserved(self.state, own);
        if is_lent || own.is_some_and(is_key) {
            self.refuse(
                field,
                format_args!("secret `{name}` holds backup keys, so no task may use it"),
            );
        } else {
            let problem = format!("{kind} `{name}` is not available to this stack");
            self.require_allowed(&entry(kind, name), field, problem);
        }
    }

    pub(super) fn may_use_secret(&self, kind: SecretKind, name: &str) -> bool {
        let holder = self.state.secret_by_name(kind, name).map(Secret::stack);
        (self.is_own_object(name, holder) && !self.serves_cluster(kind, name))
            || self.allowed.contains(&&entry(kind, name))
    }

    /// Whether an admin has chosen this secret for the stack's backups. A preview may declare any
    /// stack's backup secret, because it is deployed from the same file and makes no backups.
    fn opens_own_backups(&self, spec: &SecretSpec) -> bool {
        let own = self.state.volumes().filter(|volume| self.is_own(volume.stack()));
        let mut policies = own.filter_map(|volume| volume.policy.backup.as_ref());
        spec.kind == SecretKind::Secret
            && (self.allowed.iter().any(|entry| lends(entry, &spec.name))
                || policies.any(|policy| policy.repository.secret == spec.name)
                || (self.is_preview && self.is_lent(&spec.name)))
    }

    /// Whether any stack may use the secret for its backups without being able to read it.
    fn is_lent(&self, name: &str) -> bool {
        let mut entries = self.state.allowances().flat_map(|allowance| &allowance.allowed);
        entries.any(|entry| lends(entry, name))
    }

    /// Whether the secret already contained a repository's keys when an admin granted those keys.
    /// Newer secrets are not compared, because a deployer could use that to test password guesses.
    fn is_copy_of_lent(&self, secret: &Secret) -> bool {
        let later = self.state.allowances().filter(|it| it.meta.version > secret.meta.version);
        later.flat_map(|it| &it.allowed).any(|entry| has_lent_keys(self.state, entry, secret))
    }

    /// Checks that the id and the name refer to the same secret.
    fn secret_id(&mut self, field: &str, id: SecretId, kind: SecretKind, name: &str) {
        let found = self.state.secret(id);
        if found.is_some_and(|found| found.spec.kind != kind || found.spec.name != name) {
            self.refuse(field, format_args!("`{id}` is not the id of {kind} `{name}`"));
        }
    }

    /// Whether the secret or config is used by the cluster's own settings, or is a site's
    /// certificate.
    fn serves_cluster(&self, kind: SecretKind, name: &str) -> bool {
        let state = self.state;
        let cluster = state.cluster();
        match kind {
            SecretKind::Config => cluster.is_some_and(|cluster| {
                cluster.spec.traefik.configs.iter().any(|file| file == name)
            }),
            SecretKind::Secret => {
                let backup = cluster.and_then(|cluster| cluster.backup_policy.as_ref());
                let has_duty = |secret: &Secret| {
                    secret.spec.labels.contains_key(SECRET_LABEL)
                        || state.floating_secret_user(secret).is_some()
                        || self.is_copy_of_lent(secret)
                        || is_reserved(state, secret)
                };
                backup.is_some_and(|policy| policy.repository.secret == name)
                    || self.is_lent(name)
                    || state
                        .issuers()
                        .is_some_and(|all| all.settings.secrets().any(|used| used == name))
                    || state.secret_by_name(kind, name).is_some_and(has_duty)
            }
        }
    }
}

fn entry(kind: SecretKind, name: &str) -> Allowed {
    match kind {
        SecretKind::Secret => Allowed::Secret(name.to_owned()),
        SecretKind::Config => Allowed::Config(name.to_owned()),
    }
}
