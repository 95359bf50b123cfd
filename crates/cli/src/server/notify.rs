//! Tells the service manager that the node serves, or stops: `sd_notify(3)` without its library.
//!
//! A unit with `Type=notify` names a datagram socket in `NOTIFY_SOCKET`. Elsewhere there is none, and
//! nothing is sent.

use std::ffi::OsStr;
use std::io;
use std::os::unix::net::{SocketAddr, UnixDatagram};

/// The variable that names the socket.
const SOCKET: &str = "NOTIFY_SOCKET";
/// Both ports are open. There may be no leader yet: that needs other nodes, which may be started
/// after this one.
pub(crate) const READY: &str = "READY=1";
/// The node hands over its leadership, and answers what it has taken.
pub(crate) const STOPPING: &str = "STOPPING=1";

/// Sends a state to the service manager, if there is one. A failure is logged: the manager notices the
/// missing message by itself.
pub(crate) fn notify(state: &str) {
    let Some(socket) = std::env::var_os(SOCKET).filter(|socket| !socket.is_empty()) else { return };
    if let Err(error) = send(&socket, state) {
        tracing::warn!(%error, ?socket, state, "the service manager cannot be notified");
    }
}

fn send(socket: &OsStr, state: &str) -> io::Result<()> {
    let sender = UnixDatagram::unbound()?;
    sender.send_to_addr(state.as_bytes(), &address(socket)?).map(drop)
}

/// The socket is a file, or has a name that begins with `@` and is none.
fn address(socket: &OsStr) -> io::Result<SocketAddr> {
    #[cfg(target_os = "linux")]
    if let Some(name) = socket.as_encoded_bytes().strip_prefix(b"@") {
        use std::os::linux::net::SocketAddrExt as _;
        return SocketAddr::from_abstract_name(name);
    }
    SocketAddr::from_pathname(socket)
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use super::*;

    #[test]
    fn a_state_arrives_at_both_kinds_of_sockets() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("notify").into_os_string();
        let mut abstract_name = OsString::from("@");
        abstract_name.push(&file);
        for name in [file, abstract_name] {
            let manager = UnixDatagram::bind_addr(&address(&name).unwrap()).unwrap();
            send(&name, READY).unwrap();
            let mut taken = [0; 64];
            let length = manager.recv(&mut taken).unwrap();
            assert_eq!(&taken[..length], b"READY=1");
        }
    }
}
