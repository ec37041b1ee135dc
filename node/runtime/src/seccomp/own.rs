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
        let mut rules = Vec::new();
        let always = always.iter().map(|name| (*name, &[] as &[Condition]));
        for (name, conditions) in always.chain(conditional.iter().copied()) {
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
                .set_action(LinuxSeccompAction::ScmpActAllow)
                .set_errno_ret(None)
                .set_args((!args.is_empty()).then_some(args));
            rules.push(rule);
        }
        let mut profile = LinuxSeccomp::default();
        profile
            .set_default_action(LinuxSeccompAction::ScmpActErrno)
            .set_default_errno_ret(Some(libc::ENOSYS.unsigned_abs()))
            .set_syscalls(Some(rules));
        compile(&profile).map(Self).map_err(io::Error::other)
    }

    /// Binds this thread and its later children.
    ///
    /// # Errors
    /// As [`allow_only`].
    pub fn load(&self) -> io::Result<()> {
        Ok(load(&self.0)?)
    }
}
