//! The health check for images without a shell. It sends a request to the ops listener and exits with the result.
//!
//! It blocks and uses no HTTP client library, because it runs every few seconds and must be cheap.

use crate::runtime::exit::Failure;
use crate::runtime::settings::Settings;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::time::{Duration, Instant};

/// The limit on the size of a response. Those of `/readyz` are much smaller.
const RESPONSE_BYTES_MAX: u64 = 1024 * 1024;

/// Requests a path, usually `/readyz`, from the ops listener of this container and returns the response body.
///
/// # Errors
/// The container does not respond, or the status is not 200.
pub fn check(settings: &Settings, path: &str, timeout: Duration) -> Result<String, Failure> {
    let mut address = crate::runtime::listen::resolve("ops_listen", &settings.ops_listen)?;
    if address.ip().is_unspecified() {
        // A listener on `[::]` accepts IPv4 too, and many containers have no `::1`.
        address.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    match get(address, path, timeout) {
        Ok((200, body)) => Ok(body),
        Ok((status, body)) => Err(Failure::unavailable(format!(
            "http://{address}{path} returned {status}: {}",
            body.trim()
        ))),
        Err(error) => Err(Failure::unavailable(format!(
            "http://{address}{path} does not respond: {error}; is the container running with the same \
             QUORATE_OPS_LISTEN?"
        ))),
    }
}

/// Sends a GET request over HTTP/1.1 and returns the status and the body. `timeout` applies to the whole exchange.
///
/// # Errors
/// There is no valid response in time.
pub fn get(address: SocketAddr, path: &str, timeout: Duration) -> std::io::Result<(u16, String)> {
    let end = Instant::now() + timeout;
    let left = || {
        let left = end.saturating_duration_since(Instant::now());
        if left.is_zero() {
            Err(std::io::Error::from(std::io::ErrorKind::TimedOut))
        } else {
            Ok(left)
        }
    };
    let mut stream = TcpStream::connect_timeout(&address, left()?)?;
    stream.set_write_timeout(Some(left()?))?;
    let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes())?;
    let mut response = Vec::new();
    let mut chunk = [0; 4096];
    while (response.len() as u64) < RESPONSE_BYTES_MAX {
        stream.set_read_timeout(Some(left()?))?;
        match stream.read(&mut chunk)? {
            0 => break,
            n => response.extend_from_slice(&chunk[..n]),
        }
    }
    parse(&String::from_utf8_lossy(&response))
        .ok_or_else(|| std::io::Error::new(std::io::ErrorKind::InvalidData, "not an HTTP response"))
}

fn parse(response: &str) -> Option<(u16, String)> {
    let (head, body) = response.split_once("\r\n\r\n")?;
    let status = head.strip_prefix("HTTP/1.1 ")?.get(..3)?.parse().ok()?;
    Some((status, body.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::settings::{FlagValues, Pattern};

    #[test]
    fn a_listener_on_all_addresses_is_checked_over_ipv4() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = silent.local_addr().unwrap();
        let all = format!("[::]:{}", address.port());
        let variables: &[(&str, &str)] = &[("QUORATE_OPS_LISTEN", all.as_str())];
        let settings =
            Settings::load_from(Pattern::WorkQueue, &FlagValues::new(), variables).unwrap();
        let failure = check(&settings, "/readyz", Duration::ZERO).unwrap_err();
        assert!(failure.message.contains(&address.to_string()), "{failure}");
    }
}
