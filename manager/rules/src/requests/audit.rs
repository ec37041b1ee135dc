//! Changes of the settings of the audit log.

use crate::{Failure, validate};
use shoal_model::cluster::audit::{AuditChange, AuditSettings};
use shoal_model::rpc::ErrorCode;

/// The maximum number of audit log receivers.
pub const RECEIVERS_MAX: usize = 4;

/// Makes one change to the settings.
pub fn apply(
    settings: &mut AuditSettings,
    change: &AuditChange,
    repeated: bool,
) -> Result<(), Failure> {
    let receivers = &mut settings.receivers;
    match change {
        AuditChange::Record(is_on) => settings.recording = Some(*is_on),
        AuditChange::AddReceiver(new) if receivers.iter().any(|known| known.id == new.id) => {}
        AuditChange::AddReceiver(new) => {
            validate::audit_receiver(new)?;
            if receivers.iter().any(|known| known.name == new.name) {
                let message = format!(
                    "audit receiver `{}` exists already: choose another name with `--name`, or remove it",
                    new.name
                );
                return Err(Failure::new(ErrorCode::AlreadyExists, message));
            }
            if receivers.len() >= RECEIVERS_MAX {
                return Err(Failure::precondition(format!(
                    "a cluster has at most {RECEIVERS_MAX} audit receivers: remove one with `shoal audit unsend`"
                )));
            }
            receivers.push(new.clone());
        }
        AuditChange::RemoveReceiver(name) => {
            if !repeated && receivers.iter().all(|known| known.name != *name) {
                return Err(Failure::not_found("audit receiver", name));
            }
            receivers.retain(|known| known.name != *name);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::cluster::audit::{AuditReceiver, Destination};
    use shoal_model::primitives::id::ReceiverId;

    fn add(id: u128, name: &str) -> AuditChange {
        let destination = Destination::Syslog { address: "tcp://logs".to_owned() };
        let id = ReceiverId::from_bits(id);
        AuditChange::AddReceiver(AuditReceiver { id, name: name.to_owned(), destination })
    }

    #[test]
    fn receivers_are_few_have_names_of_their_own_and_survive_a_repeated_request() {
        let settings = &mut AuditSettings::default();
        assert!(apply(settings, &add(1, "a"), false).is_ok());
        assert!(apply(settings, &add(1, "a"), true).is_ok());
        assert!(apply(settings, &add(2, "a"), false).is_err());
        assert!(apply(settings, &add(2, "no name"), false).is_err());
        let added = (2..9).filter(|id| apply(settings, &add(*id, &id.to_string()), false).is_ok());
        assert_eq!(added.count(), RECEIVERS_MAX - 1);
        let removal = AuditChange::RemoveReceiver("a".to_owned());
        assert!(apply(settings, &removal, false).is_ok());
        assert!(apply(settings, &removal, true).is_ok());
        assert!(apply(settings, &removal, false).is_err());
    }
}
