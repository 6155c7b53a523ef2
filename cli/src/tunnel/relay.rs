//! Passes the connections of the clients to the current forward.
//!
//! A forward that does not answer a new connection in time leads to a dead node, or is busy with an upload. The two look alike, and
//! have the same remedy: new connections get another forward, and the existing ones keep theirs while they transfer anything.

use super::forward::Forward;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::{sleep, timeout};

/// A forward is retired if it takes longer to answer a new connection, which needs three round trips.
const ANSWER_MAX: Duration = Duration::from_secs(2);
/// The limit on the time until a connection has its first answer. Its client has given up by then.
const CONNECT_MAX: Duration = Duration::from_secs(10);
/// A connection ends after this time without a byte in either direction. A server sends a ping after a third of it.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// The time in which the pod can close a connection after its client has.
const CLOSE_MAX: Duration = Duration::from_secs(5);
/// The pause after a failure to accept, such as a lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// The limit on the connections. A command needs a few.
const CONNECTIONS_MAX: usize = 256;
const BUFFER_BYTES: usize = 64 << 10;

type Forwards = watch::Receiver<Arc<Forward>>;

/// Accepts connections. Never returns.
pub(super) async fn serve(listener: TcpListener, forwards: Forwards) {
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    while let Ok(slot) = Arc::clone(&slots).acquire_owned().await {
        let Ok((mut client, _)) = listener.accept().await else {
            sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let forwards = forwards.clone();
        tokio::spawn(async move {
            let connected = timeout(CONNECT_MAX, connect(&mut client, forwards)).await;
            if let Ok(Some((pod, forward))) = connected {
                let _ = forward.ended.run_until_cancelled(relay(client, pod)).await;
            }
            drop(slot);
        });
    }
}

/// Sends the first message of a client to one forward after the other, until one answers. That message only begins the TLS
/// handshake, so no request is repeated.
async fn connect(
    client: &mut TcpStream,
    mut forwards: Forwards,
) -> Option<(TcpStream, Arc<Forward>)> {
    client.set_nodelay(true).ok()?;
    let hello = first_record(client).await.ok()?;
    loop {
        let forward = Arc::clone(&forwards.borrow_and_update());
        if !forward.retired.is_cancelled()
            && let Some(Ok(pod)) = forward
                .ended
                .run_until_cancelled(greet(&forward, &hello))
                .await
        {
            return Some((pod, Arc::clone(&forward)));
        }
        forward.retired.cancel();
        forwards.changed().await.ok()?;
    }
}

/// Reads a record of TLS, whose header has five bytes and ends with the length (RFC 8446, section 5.1).
async fn first_record(client: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut header = [0_u8; 5];
    client.read_exact(&mut header).await?;
    let mut body = vec![0_u8; usize::from(u16::from_be_bytes([header[3], header[4]]))];
    client.read_exact(&mut body).await?;
    Ok([&header[..], &body[..]].concat())
}

/// Returns a connection on which the answer to `hello` can be read.
async fn greet(forward: &Forward, hello: &[u8]) -> io::Result<TcpStream> {
    let mut pod = TcpStream::connect(forward.address).await?;
    pod.set_nodelay(true)?;
    pod.write_all(hello).await?;
    let mut byte = [0_u8];
    if timeout(ANSWER_MAX, pod.peek(&mut byte)).await.is_err() {
        forward.retired.cancel();
    }
    if pod.peek(&mut byte).await? == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(pod)
}

async fn relay(mut client: TcpStream, mut pod: TcpStream) {
    let ((from_client, to_client), (from_pod, to_pod)) = (client.split(), pod.split());
    let progress = Notify::new();
    let sending = async {
        copy(from_client, to_pod, &progress).await;
        sleep(CLOSE_MAX).await;
    };
    let silence = async { while timeout(SILENCE_MAX, progress.notified()).await.is_ok() {} };
    tokio::select! {
        () = sending => {}
        () = copy(from_pod, to_client, &progress) => {}
        () = silence => {}
    }
}

/// Reads to the end even if the receiver is gone. Unread bytes would reset the connection, after which kubectl may exit.
async fn copy(mut from: ReadHalf<'_>, mut to: WriteHalf<'_>, progress: &Notify) {
    let mut buffer = vec![0_u8; BUFFER_BYTES];
    while let Ok(len @ 1..) = from.read(&mut buffer).await {
        let _ = to.write_all(&buffer[..len]).await;
        progress.notify_one();
    }
    let _ = to.shutdown().await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio_util::sync::CancellationToken;

    const HELLO: [u8; 6] = [22, 3, 1, 0, 1, 7];

    async fn forward() -> (TcpListener, Arc<Forward>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let ended = CancellationToken::new();
        let forward = Forward {
            pod: String::new(),
            address: listener.local_addr().unwrap(),
            retired: ended.child_token(),
            ended,
        };
        (listener, Arc::new(forward))
    }

    #[tokio::test]
    async fn a_slow_forward_keeps_its_connections_and_ends_with_the_last_one() {
        let (slow, first) = forward().await;
        let (retired, ended) = (first.retired.clone(), first.ended.clone());
        let (current, forwards) = watch::channel(first);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap())
            .await
            .unwrap();
        tokio::spawn(serve(listener, forwards));
        client.write_all(&HELLO).await.unwrap();
        let (mut pod, _) = slow.accept().await.unwrap();
        assert_eq!(first_record(&mut pod).await.unwrap(), HELLO);

        timeout(SILENCE_MAX, retired.cancelled()).await.unwrap();
        current.send_replace(forward().await.1);
        pod.write_u8(1).await.unwrap();
        assert_eq!(client.read_u8().await.unwrap(), 1);
        assert!(!ended.is_cancelled());
        drop(pod);
        timeout(SILENCE_MAX, ended.cancelled()).await.unwrap();
    }
}
