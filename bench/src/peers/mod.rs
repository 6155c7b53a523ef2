//! Comparisons with other systems on the same host, in alternating rounds. They need the feature `peers` or `rabbitmq`.

#[cfg(feature = "rabbitmq")]
mod amqp;
#[cfg(feature = "peers")]
pub(crate) mod etcd;
#[cfg(feature = "peers")]
pub(crate) mod nats;
#[cfg(feature = "rabbitmq")]
pub(crate) mod rabbitmq;
mod rates;

use crate::Server;
use tempfile::TempDir;

/// Number of servers of each system.
const NODES: usize = 3;

/// The servers of another system. They are killed and their data is removed on drop.
struct Servers {
    // The fields are dropped in this order.
    servers: Vec<Server>,
    /// The port for clients of each server.
    ports: Vec<u16>,
    _data: TempDir,
}

impl Servers {
    /// Starts three servers. `args` returns the arguments of a server from its index, its directory, the ports for
    /// clients, and the ports for the other servers.
    #[cfg(feature = "peers")]
    fn start(
        name: &str,
        program: &std::path::Path,
        data_dir: Option<&std::path::Path>,
        args: impl Fn(usize, &str, &[u16], &[u16]) -> Vec<String>,
    ) -> std::io::Result<Self> {
        let data = crate::temp_dir(data_dir, "quorate-bench-")?;
        let ports = crate::free_ports(2 * NODES)?;
        let (clients, peers) = ports.split_at(NODES);
        let start = |node| {
            let name = format!("{name}-{node}");
            let dir = data.path().join(&name);
            let mut command = crate::clean_command(program);
            command.args(args(node, &dir.to_string_lossy(), clients, peers));
            let log = data.path().join(format!("{name}.log"));
            Server::start(&name, command, log)
        };
        Ok(Self {
            servers: (0..NODES).map(start).collect::<Result<_, _>>()?,
            ports: clients.to_vec(),
            _data: data,
        })
    }

    /// Returns the ends of all logs.
    fn logs(&self) -> String {
        let log = |server: &Server| format!("{}:\n{}\n", server.name(), server.log_tail());
        self.servers.iter().map(log).collect()
    }
}
