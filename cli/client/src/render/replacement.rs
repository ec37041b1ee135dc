//! The summary that `machine replace` prints before it changes anything.

use super::{human, volumes};
use shoal_model::Timestamp;
use shoal_model::primitives::error::escaped;
use shoal_wire::v1::replacement::{HeldVolume, Pin, Replacement, Rescue};

/// Describes the node's data, and what the replacement will do with it.
pub(crate) fn text(plan: &Replacement, now: Timestamp) -> String {
    let mut lines = Vec::from_iter(plan.volumes.iter().map(|held| volume(held, plan.lost, now)));
    if lines.is_empty() {
        lines.push("no volume has its data on this node".to_owned());
    }
    lines.extend(plan.notes.iter().cloned());
    lines.extend(plan.pins.iter().map(pin));
    let state = if plan.lost { "does not respond. It held" } else { "responds. It holds" };
    let lines: String = lines.iter().map(|line| format!("  {}\n", escaped(line))).collect();
    format!("Node {} {state}:\n{lines}", escaped(&plan.node))
}

pub(crate) fn pin(pin: &Pin) -> String {
    let Pin { service, constraint } = pin;
    format!(
        "service {service} has the constraint `{constraint}`, and runs only on a node that meets it"
    )
}

fn volume(volume: &HeldVolume, is_lost: bool, now: Timestamp) -> String {
    let users =
        if volume.used_by.is_empty() { "unused".to_owned() } else { volume.used_by.join(", ") };
    let size = volume.size_bytes.map(|bytes| format!(", {}", volumes::size(bytes)));
    let as_of = volume.as_of.as_deref().unwrap_or_default();
    let age = human::parse(as_of).map(|at| volumes::age(now.since(at).as_secs()));
    let loss = format!(
        "of {}, {} ago; what was written since is lost",
        volumes::local(as_of),
        age.unwrap_or_default()
    );
    let fate = match volume.rescue {
        Rescue::Move => "is moved to the new machine; nothing is lost".to_owned(),
        Rescue::Failover => {
            let node = volume.copy_node.as_deref().unwrap_or_default();
            format!("fails over to {node}, with the standby copy {loss}")
        }
        Rescue::Restore => format!("is restored from the backup {loss}"),
        Rescue::Emptied => {
            "STARTS EMPTY, because it is independent (`--apart`) and has no standby copy".to_owned()
        }
        Rescue::PerNode => {
            "STARTS EMPTY on the new machine, because its service is global".to_owned()
        }
        Rescue::Stranded if volume.member.as_ref().is_some_and(|member| member.declared) => {
            "has no usable standby copy and no backup".to_owned()
        }
        Rescue::Stranded if is_lost => {
            "IS LOST: it has no usable standby copy and no backup; its tasks wait instead of \
             starting with an empty volume"
                .to_owned()
        }
        Rescue::Stranded => {
            "STAYS BEHIND; its tasks wait instead of starting with an empty volume".to_owned()
        }
    };
    let member = volume.member.as_ref().map(|it| format!("; {}", it.text)).unwrap_or_default();
    format!("volume {} ({users}{}) {fate}{member}", volume.name, size.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_volume_is_named_with_what_is_lost_of_it() {
        let stranded = HeldVolume { name: "uploads".to_owned(), ..HeldVolume::default() };
        let copied = HeldVolume {
            name: "data".to_owned(),
            used_by: vec!["db.1".to_owned()],
            rescue: Rescue::Failover,
            copy_node: Some("b".to_owned()),
            as_of: Some(Timestamp::from_seconds(588).rfc3339()),
            ..HeldVolume::default()
        };
        let plan = Replacement {
            node: "a".to_owned(),
            lost: true,
            volumes: vec![copied, stranded],
            ..Replacement::default()
        };
        let text = text(&plan, Timestamp::from_seconds(600));
        for part in [
            "Node a does not respond. It held:\n  volume data (db.1) fails over to b, with the \
             standby copy of ",
            ", 12s ago; what was written since is lost\n  volume uploads (unused) IS LOST",
        ] {
            assert!(text.contains(part), "{text}");
        }
    }
}
