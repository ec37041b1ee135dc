//! Seccomp filters for Shoal's own helper processes.

use super::compile::{Program, compile, load};
use oci_spec::runtime::{
    LinuxSeccomp, LinuxSeccompAction, LinuxSeccompArgBuilder, LinuxSeccompOperator, LinuxSyscall,
};
use std::io;

/// A condition on a system call's argument. It is true if `argument & mask == value`.
#[derive(Debug, Clone, Copy)]
pub struct Condition {
    /// The index of the system call's argument, counted from zero.
    pub argument: usize,
    pub mask: u32,
    pub value: u32,
}

/// A compiled filter for a [`Sandbox`](crate::sandbox::Sandbox). The calls that it refuses fail
/// with `ENOSYS`, which makes libraries fall back.
#[derive(Debug)]
pub struct Filter(Program);

impl Filter {
    /// Allows only the system calls in `always`, and those in `conditional` if all conditions of
    /// one entry hold.
    ///
    /// # Errors
    /// The filter is too long.
    pub fn allowing(always: &[&str], conditional: &[(&str, &[Condition])]) -> io::Result<Self> {
        let always = always.iter().map(|name| (*name, &[] as &[Condition]));
        let calls: Vec<_> = always.chain(conditional.iter().copied()).collect();
        build(&calls, LinuxSeccompAction::ScmpActAllow, LinuxSeccompAction::ScmpActErrno)
    }

    /// Denies each system call in `calls` if all conditions of one of its entries hold, whatever
    /// other filters allow. It must be loaded before a filter from [`Self::allowing`], after which
    /// no further filter can be added.
    ///
    /// # Errors
    /// The filter is too long.
    pub fn refusing(calls: &[(&str, &[Condition])]) -> io::Result<Self> {
        build(calls, LinuxSeccompAction::ScmpActErrno, LinuxSeccompAction::ScmpActAllow)
    }

    /// Loads the filter for this thread and its later children. The kernel refuses that without
    /// `no_new_privs`.
    pub(crate) fn load(&self) -> io::Result<()> {
        Ok(load(&self.0)?)
    }
}

fn build(
    calls: &[(&str, &[Condition])],
    listed: LinuxSeccompAction,
    others: LinuxSeccompAction,
) -> io::Result<Filter> {
    let errno = |action| {
        (action == LinuxSeccompAction::ScmpActErrno).then_some(libc::ENOSYS.unsigned_abs())
    };
    let mut rules = Vec::new();
    for &(name, conditions) in calls {
        let args = conditions.iter().map(|condition| {
            LinuxSeccompArgBuilder::default()
                .index(condition.argument)
                .op(LinuxSeccompOperator::ScmpCmpMaskedEq)
                .value(u64::from(condition.mask))
                .value_two(u64::from(condition.value))
                .build()
        });
        let args = args.collect::<Result<Vec<_>, _>>().map_err(io::Error::other)?;
        let mut rule = LinuxSyscall::default();
        rule.set_names(vec![name.to_owned()])
            .set_action(listed)
            .set_errno_ret(errno(listed))
            .set_args((!args.is_empty()).then_some(args));
        rules.push(rule);
    }
    let mut profile = LinuxSeccomp::default();
    profile
        .set_default_action(others)
        .set_default_errno_ret(errno(others))
        .set_syscalls(Some(rules));
    compile(&profile).map(Filter).map_err(io::Error::other)
}
