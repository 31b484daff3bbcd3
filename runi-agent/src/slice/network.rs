//! Network egress from a slice to the hosts on its herd's allowlist.
//!
//! The slice has an isolated network namespace, in which each allowlisted host maps to an address
//! such as `127.0.1.1`. This process listens there and forwards connections over a Unix socket to
//! the agent, which connects to the real host ([`crate::relay`]). Host and port therefore match the
//! allowlist exactly, and the slice needs no DNS. An allowlisted IPv4 address is assigned to the
//! slice's loopback interface.

use super::{SOCKET, address_of, host_and_port};
use std::collections::BTreeSet;
use std::io::{self, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;

/// Binds a listener for each allowlisted host. Call this before dropping privileges.
pub(super) fn listen(hosts: &[String]) -> io::Result<Vec<(String, TcpListener)>> {
    if hosts.is_empty() {
        return Ok(Vec::new());
    }
    // The loopback interface of a new namespace is down.
    configure("lo", None)?;
    let addresses: BTreeSet<Ipv4Addr> = hosts
        .iter()
        .filter_map(|host| host_and_port(host).0.parse().ok())
        .collect();
    for (number, address) in addresses
        .into_iter()
        .filter(|address| !address.is_loopback())
        .enumerate()
    {
        configure(&format!("lo:{number}"), Some(address))?;
    }
    let address = |host: &str| format!("{}:{}", address_of(host, hosts), host_and_port(host).1);
    hosts
        .iter()
        .map(|host| Ok((host.clone(), TcpListener::bind(address(host))?)))
        .collect()
}

/// Assigns an address to an interface, or brings it up if `address` is `None`.
#[allow(unsafe_code)]
fn configure(name: &str, address: Option<Ipv4Addr>) -> io::Result<()> {
    let socket = TcpListener::bind("0.0.0.0:0")?;
    // SAFETY: All fields of `ifreq` are numbers, for which zero is valid.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    for (target, byte) in request.ifr_name.iter_mut().zip(name.as_bytes()) {
        *target = *byte as libc::c_char;
    }

    let action = if let Some(address) = address {
        let mut sa_data = [0; 14];
        // The port comes first.
        sa_data
            .iter_mut()
            .skip(2)
            .zip(address.octets())
            .for_each(|(target, byte)| *target = byte as libc::c_char);
        request.ifr_ifru.ifru_addr = libc::sockaddr {
            sa_family: libc::AF_INET as libc::sa_family_t,
            sa_data,
        };
        libc::SIOCSIFADDR
    } else {
        request.ifr_ifru.ifru_flags = libc::IFF_UP as libc::c_short;
        libc::SIOCSIFFLAGS
    };

    // SAFETY: The socket is open, and `request` is a complete `ifreq` that outlives the call.
    let result = unsafe { libc::ioctl(socket.as_raw_fd(), action as _, &raw const request) };
    if result == 0 {
        Ok(())
    } else {
        Err(io::Error::last_os_error())
    }
}

/// Forwards connections until the process exits.
pub(super) fn serve(listeners: Vec<(String, TcpListener)>) -> io::Result<()> {
    for (host, listener) in listeners {
        let accept = move || {
            while let Ok((stream, _)) = listener.accept() {
                let host = host.clone();
                // If no thread can be spawned, the connection closes and the client sees an error.
                let _ = std::thread::Builder::new()
                    .name("network".to_owned())
                    .spawn(move || forward(&host, stream));
            }
        };
        std::thread::Builder::new()
            .name("network".to_owned())
            .spawn(accept)?;
    }
    Ok(())
}

fn forward(host: &str, inside: TcpStream) -> io::Result<()> {
    let mut outside = UnixStream::connect(SOCKET)?;
    writeln!(outside, "{host}")?;
    let mut from_inside = inside.try_clone()?;
    let mut to_outside = outside.try_clone()?;
    let sending = std::thread::Builder::new()
        .name("network".to_owned())
        .spawn(move || {
            let _ = io::copy(&mut from_inside, &mut to_outside);
            let _ = to_outside.shutdown(Shutdown::Write);
        })?;
    let _ = io::copy(&mut outside, &mut &inside);
    let _ = inside.shutdown(Shutdown::Both);
    let _ = sending.join();
    Ok(())
}
