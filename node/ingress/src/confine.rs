//! Sandboxes the proxy: removes every privilege that it does not need to move bytes between TCP
//! sockets.

use nix::fcntl::{FcntlArg, fcntl};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use shoal_model::route::proxy::PROXY_USER_ID;
use shoal_runtime::sandbox::Sandbox;
use shoal_runtime::seccomp::{Condition, Filter};
use std::io;
use std::net::TcpListener;
use std::os::fd::{FromRawFd as _, RawFd};

/// The bits of a socket's type that are not flags.
const SOCKET_TYPE_MASK: u32 = 0xf;
/// The cap on the proxy's file descriptors. The kernel keeps eight bytes for each number up to the
/// highest descriptor in use.
const FILES_MAX: u64 = 1 << 17;

/// The system calls that are always allowed. None of them takes a path, starts a program, or
/// reaches another process. `recvmsg` is absent because a process can send a descriptor to itself,
/// and would so get a copy of a listener under a number that no seccomp rule protects.
const ALWAYS: &str = "
    accept4 connect getpeername getsockname getsockopt setsockopt shutdown recvfrom sendto sendmsg
    read readv write writev close
    epoll_create1 epoll_ctl epoll_wait epoll_pwait eventfd2 futex sched_yield sched_getaffinity
    brk madvise mremap munmap getrandom
    clock_gettime gettimeofday clock_nanosleep nanosleep restart_syscall
    rseq set_robust_list sigaltstack rt_sigaction rt_sigprocmask rt_sigreturn getpid gettid exit exit_group";

/// Closes all descriptors except the standard streams and `kept`. The process that started the
/// daemon may have left any file open.
///
/// # Safety
/// Nothing in this process may own another descriptor.
pub(crate) unsafe fn close_inherited(kept: &[RawFd]) -> io::Result<()> {
    let names = std::fs::read_dir("/proc/self/fd")?.flatten().map(|entry| entry.file_name());
    let open: Vec<RawFd> = names.filter_map(|name| name.to_str()?.parse().ok()).collect();
    for fd in open.into_iter().filter(|fd| *fd > libc::STDERR_FILENO && !kept.contains(fd)) {
        // SAFETY: the descriptor has no owner. The descriptor of the directory listing is already
        // closed, which only makes this call fail.
        unsafe { libc::close(fd) };
    }
    Ok(())
}

/// Moves the listeners to descriptor numbers above the descriptor limit. The seccomp filter
/// identifies them by number, so no connection may reuse one of those numbers after the listeners
/// are closed.
pub(crate) fn set_apart(listeners: [TcpListener; 2]) -> io::Result<[TcpListener; 2]> {
    let limit = getrlimit(Resource::RLIMIT_NOFILE)?.0.min(FILES_MAX).saturating_sub(2);
    let lowest = RawFd::try_from(limit).map_err(io::Error::other)?;
    let [http, https] = listeners.map(|listener| -> io::Result<_> {
        let moved = fcntl(&listener, FcntlArg::F_DUPFD_CLOEXEC(lowest))?;
        // SAFETY: the descriptor is new, so it has no other owner.
        Ok(unsafe { TcpListener::from_raw_fd(moved) })
    });
    setrlimit(Resource::RLIMIT_NOFILE, limit, limit)?;
    Ok([http?, https?])
}

/// Sandboxes this process. The process must run as root, have one thread, and have an empty working
/// directory.
pub(crate) fn confine(listeners: [RawFd; 2]) -> io::Result<()> {
    let score = shoal_runtime::oom_score::PROXY.to_string();
    if let Err(err) = std::fs::write("/proc/self/oom_score_adj", score) {
        tracing::debug!(%err, "failed to set the OOM score");
    }
    let mut sandbox =
        Sandbox::new().root_in_working_directory().capabilities(&[]).user(PROXY_USER_ID);
    for shared in listeners.into_iter().chain([libc::STDOUT_FILENO, libc::STDERR_FILENO]) {
        sandbox = sandbox.filter(protect(shared)?);
    }
    sandbox.filter(filter()?).enter()
}

/// A seccomp filter that keeps this proxy from changing the descriptor `shared`, or copying it to
/// another number. The next proxy gets the same open file.
fn protect(shared: RawFd) -> io::Result<Filter> {
    let on_it = [is(0, shared)];
    Filter::refusing(&[
        ("setsockopt", &on_it),
        ("shutdown", &on_it),
        ("ioctl", &on_it),
        // With the address family `AF_UNSPEC`, each of these three calls makes the socket stop
        // listening.
        ("connect", &on_it),
        ("sendto", &on_it),
        ("sendmsg", &on_it),
        ("fcntl", &[is(0, shared), is(1, libc::F_SETFL)]),
        ("fcntl", &[is(0, shared), is(1, libc::F_DUPFD_CLOEXEC)]),
    ])
}

fn filter() -> io::Result<Filter> {
    let stream = |family| [is(0, family), bits(1, SOCKET_TYPE_MASK, libc::SOCK_STREAM), is(2, 0)];
    let is_not_code = [bits(2, libc::PROT_EXEC.cast_unsigned(), 0)];
    Filter::allowing(
        &ALWAYS.split_whitespace().collect::<Vec<_>>(),
        &[
            // Only TCP sockets are allowed. A unix socket could reach the abstract namespace, which
            // needs no path.
            ("socket", &stream(libc::AF_INET)),
            ("socket", &stream(libc::AF_INET6)),
            // Tokio makes a socket pair for signals. Only stream pairs are allowed: unlike a
            // datagram socket, they can never get another peer.
            ("socketpair", &stream(libc::AF_UNIX)),
            ("mmap", &is_not_code),
            ("mprotect", &is_not_code),
            ("clone", &[bits(0, libc::CLONE_THREAD.cast_unsigned(), libc::CLONE_THREAD)]),
            ("fcntl", &[is(1, libc::F_GETFD)]),
            ("fcntl", &[is(1, libc::F_GETFL)]),
            ("fcntl", &[is(1, libc::F_SETFL)]),
            ("fcntl", &[is(1, libc::F_DUPFD_CLOEXEC)]),
            ("ioctl", &[is(1, libc::FIONBIO as i32)]),
            ("prctl", &[is(0, libc::PR_SET_NAME)]),
            // A signal to the process itself is allowed, because `abort` needs it.
            ("tgkill", &[is(0, nix::unistd::getpid().as_raw())]),
        ],
    )
}

const fn bits(argument: usize, mask: u32, value: i32) -> Condition {
    Condition { argument, mask, value: value.cast_unsigned() }
}

const fn is(argument: usize, value: i32) -> Condition {
    bits(argument, u32::MAX, value)
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::errno::Errno;
    use std::io::ErrorKind::Unsupported;
    use std::net::{TcpStream, UdpSocket};
    use std::os::fd::AsRawFd as _;
    use std::os::unix::net::UnixStream;

    /// The seccomp filter applies only to the calling thread, so it does not affect the other
    /// tests.
    #[test]
    fn a_filtered_thread_reaches_nothing_but_tcp() {
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = server.local_addr().unwrap();
        let confined = std::thread::spawn(move || {
            Sandbox::new().filter(filter().unwrap()).enter().unwrap();
            // SAFETY: a new anonymous mapping touches no memory that is in use.
            let code = unsafe {
                let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS;
                libc::mmap(std::ptr::null_mut(), 4096, libc::PROT_EXEC, flags, -1, 0)
            };
            assert_eq!(code, libc::MAP_FAILED);
            let signal = nix::sys::signal::kill(nix::unistd::Pid::from_raw(1), None);
            let attempts = [
                std::fs::File::open("/etc/passwd").map(drop),
                UnixStream::connect("/run/shoal/shoal.sock").map(drop),
                UdpSocket::bind("127.0.0.1:0").map(drop),
                TcpListener::bind("127.0.0.1:0").map(drop),
                std::process::Command::new("/bin/true").status().map(drop),
                signal.map_err(io::Error::from),
            ];
            assert_eq!(attempts.map(|it| it.unwrap_err().kind()), [Unsupported; 6]);
            std::thread::spawn(move || TcpStream::connect(addr).unwrap()).join().unwrap();
        });
        confined.join().unwrap();
    }

    #[test]
    fn a_filtered_thread_accepts_connections_but_cannot_spoil_the_listener() {
        use nix::sys::socket::{self, MsgFlags, SockaddrIn, sockopt};
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let confined = std::thread::spawn(move || {
            let fd = listener.as_raw_fd();
            let addr = SockaddrIn::new(127, 0, 0, 1, 1);
            Sandbox::new().filter(protect(fd).unwrap()).filter(filter().unwrap()).enter().unwrap();
            let attempts = [
                socket::shutdown(fd, socket::Shutdown::Both),
                socket::setsockopt(&listener, sockopt::RcvBuf, &1),
                socket::connect(fd, &addr),
                socket::sendto(fd, &[], &addr, MsgFlags::empty()).map(drop),
                socket::recvmsg::<()>(fd, &mut [], None, MsgFlags::empty()).map(drop),
                fcntl(&listener, FcntlArg::F_SETFL(nix::fcntl::OFlag::empty())).map(drop),
                fcntl(&listener, FcntlArg::F_DUPFD(0)).map(drop),
                fcntl(&listener, FcntlArg::F_DUPFD_CLOEXEC(0)).map(drop),
            ];
            assert_eq!(attempts, [Err(Errno::ENOSYS); 8]);
            assert_eq!(listener.set_nonblocking(false).unwrap_err().kind(), Unsupported);
            let _client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let (connection, _) = listener.accept().unwrap();
            connection.set_nodelay(true).unwrap();
            connection.shutdown(std::net::Shutdown::Write).unwrap();
        });
        confined.join().unwrap();
    }
}
