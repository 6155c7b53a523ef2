//! The servers of a URL: the lists `host`, `hostaddr` and `port`.

use super::invalid;
use super::parameters::Parameters;
use quorate_core::Error;
use std::fmt;
use std::net::IpAddr;

const DEFAULT_PORT: u16 = 5432;

/// The address of one server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Host {
    /// A host name, an IP address, or the directory of a Unix socket.
    pub(crate) name: String,
    pub(crate) port: u16,
    /// The address from `hostaddr` or from a lookup. The name then only serves TLS and `passfile`.
    pub(crate) address: Option<IpAddr>,
}

impl Host {
    fn parse(name: &str, address: &str, port: &str) -> Result<Self, Error> {
        let is_unnamed = name.is_empty() || name.starts_with('/');
        let name = if is_unnamed && !address.is_empty() {
            address
        } else {
            name
        };
        if name.is_empty() {
            return Err(invalid(
                "the host is missing; use postgres://USER@HOST/DATABASE, or ?host=DIRECTORY for a Unix socket",
            ));
        }
        let port = match port.trim().parse::<u16>() {
            _ if port.is_empty() => DEFAULT_PORT,
            Ok(port @ 1..) => port,
            _ => {
                return Err(invalid(
                    "a port is invalid; use 1 to 65535, and put an IPv6 address in brackets",
                ));
            }
        };
        let address = (!address.is_empty()).then(|| address.parse::<IpAddr>());
        let address = address.transpose().map_err(|_| {
            invalid(
                "hostaddr is invalid; use IP addresses without brackets, and put names into host",
            )
        })?;
        Ok(Self {
            name: name.to_owned(),
            port,
            address,
        })
    }

    pub(crate) fn is_socket(&self) -> bool {
        self.name.starts_with('/')
    }

    pub(crate) fn socket_path(&self) -> String {
        format!("{}/.s.PGSQL.{}", self.name, self.port)
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            name,
            port,
            address,
        } = self;
        if self.is_socket() {
            f.write_str(&self.socket_path())?;
        } else if name.contains(':') {
            write!(f, "[{name}]:{port}")?;
        } else {
            write!(f, "{name}:{port}")?;
        }
        match *address {
            Some(address) if name.parse::<IpAddr>() != Ok(address) => write!(f, " ({address})"),
            _ => Ok(()),
        }
    }
}

/// Combines the lists item by item, and returns at least one server. A single port applies to all.
pub(super) fn read(parameters: &mut Parameters) -> Result<Vec<Host>, Error> {
    let lists = ["host", "hostaddr", "port"].map(|key| parameters.take(key).unwrap_or_default());
    let [names, addresses, ports] = lists.each_ref().map(|list| Vec::from_iter(list.split(',')));
    if names != [""] && addresses != [""] && names.len() != addresses.len() {
        return Err(invalid(
            "the numbers of hosts and addresses differ; give hostaddr one item for each host",
        ));
    }
    let count = names.len().max(addresses.len());
    if ports.len() != 1 && ports.len() != count {
        return Err(invalid(
            "the numbers of hosts and ports differ; give one port, or one for each host",
        ));
    }
    let host = |index: usize| {
        let [name, address, port] =
            [&names, &addresses, &ports].map(|list| list[index % list.len()]);
        Host::parse(name, address, port)
    };
    (0..count).map(host).collect()
}
