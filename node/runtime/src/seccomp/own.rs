//! A filter for a process of Shoal's own.

use super::compile::{Program, compile, load};
use oci_spec::runtime::{
    LinuxSeccomp, LinuxSeccompAction, LinuxSeccompArgBuilder, LinuxSeccompOperator, LinuxSyscall,
};
use std::io;

/// Holds if `argument & mask == value`.
#[derive(Debug, Clone, Copy)]
pub struct Condition {
    /// Counted from zero.
    pub argument: usize,
    pub mask: u32,
    pub value: u32,
}

/// Leaves this thread and its later children only the system calls in `always`, and those in `conditional` if all
/// conditions of one entry hold. The others fail with `ENOSYS`, which makes libraries fall back.
///
/// # Errors
/// When the kernel refuses the filter, as it does without `no_new_privs`.
pub fn allow_only(always: &[&str], conditional: &[(&str, &[Condition])]) -> io::Result<()> {
    Filter::new(always, conditional)?.load()
}

/// The filter of [`allow_only`], for a child that may not allocate between its fork and its program.
#[derive(Debug)]
pub struct Filter(Program);

impl Filter {
    /// Compiles the filter.
    ///
    /// # Errors
    /// When it is too long.
    pub fn new(always: &[&str], conditional: &[(&str, &[Condition])]) -> io::Result<Self> {
        let always = always.iter().map(|name| (*name, &[] as &[Condition]));
        let calls: Vec<_> = always.chain(conditional.iter().copied()).collect();
        build(&calls, LinuxSeccompAction::ScmpActAllow, LinuxSeccompAction::ScmpActErrno)
    }

    /// Binds this thread and its later children.
    ///
    /// # Errors
    /// As [`allow_only`].
    pub fn load(&self) -> io::Result<()> {
        Ok(load(&self.0)?)
    }
}

/// Makes the system calls in `calls` fail with `ENOSYS` if all conditions of one entry hold, whatever other filters
/// allow. It must come before [`allow_only`], which leaves no way to add a filter.
///
/// # Errors
/// When the kernel refuses the filter, as it does without `no_new_privs`.
pub fn refuse(calls: &[(&str, &[Condition])]) -> io::Result<()> {
    build(calls, LinuxSeccompAction::ScmpActErrno, LinuxSeccompAction::ScmpActAllow)?.load()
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
