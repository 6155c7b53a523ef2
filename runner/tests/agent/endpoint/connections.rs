//! Proves that a job loses an attempt only if the application has read it, and that a stopped request keeps its slot.

use super::{bench_for, until};
use crate::failure;
use quorate_work_queue::machine::{Failure, Settlement};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::time::{sleep, timeout};

const OK: &[u8] = b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n";

async fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    (listener, url)
}

/// Reads a request without a body. Returns `false` if the connection ends first.
async fn read_request(stream: &mut TcpStream) -> bool {
    let mut request = Vec::new();
    while !request.ends_with(b"\r\n\r\n") {
        if stream.read_buf(&mut request).await.unwrap() == 0 {
            return false;
        }
    }
    assert!(String::from_utf8_lossy(&request).contains("content-length: 0\r\n"));
    true
}

/// Returns the next connection that has a request, and so skips probes.
async fn next_request(listener: &TcpListener) -> TcpStream {
    loop {
        let (mut stream, _) = listener.accept().await.unwrap();
        if read_request(&mut stream).await {
            return stream;
        }
    }
}

#[tokio::test]
async fn the_worker_closes_an_idle_connection_before_a_server_would() {
    let (listener, url) = listen().await;
    let bench = bench_for(url);
    let worker = bench.start();
    bench.fake.push("");
    let mut stream = next_request(&listener).await;
    stream.write_all(OK).await.unwrap();
    let ended = timeout(Duration::from_secs(30), read_request(&mut stream)).await;
    assert_eq!(ended, Ok(false));
    assert_eq!(bench.finish(worker).await.completed, 1);
}

#[tokio::test]
async fn only_the_first_unread_request_of_a_job_is_free_and_a_crash_counts() {
    let (listener, url) = listen().await;
    let bench = bench_for(url);
    let worker = bench.start();
    bench.fake.push("");
    drop(next_request(&listener).await);
    for _ in 0..2 {
        // Probes send nothing. A connection that is closed with unread data is reset.
        while listener
            .accept()
            .await
            .unwrap()
            .0
            .peek(&mut [0])
            .await
            .unwrap()
            == 0
        {}
    }
    next_request(&listener).await.write_all(OK).await.unwrap();
    assert_eq!(bench.finish(worker).await.completed, 1);
    let settled = bench.fake.lock().settled.clone();
    let failures = [0, 1, 2].map(|attempt| failure(settled[attempt].1.clone()));
    assert_eq!(
        failures.each_ref().map(Failure::is_release),
        [false, true, false]
    );
    assert!(
        failures[0].error.contains("without a response"),
        "{failures:?}"
    );
}

#[tokio::test]
async fn while_the_port_is_closed_the_worker_is_not_ready_and_takes_no_further_job() {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let bench = bench_for(format!("http://{}/", socket.local_addr().unwrap()));
    let status = bench.config.status.subscribe();
    let worker = bench.start();
    until(|| {
        status
            .borrow()
            .reason
            .contains("is the application running")
    })
    .await;
    let id = bench.fake.push("");
    bench.fake.push("");
    assert!(failure(bench.fake.outcome(id).await).is_release());
    sleep(Duration::from_millis(700)).await;
    assert!(bench.fake.lock().leased.is_empty() && !status.borrow().ready);

    let listener = socket.listen(8).unwrap();
    let mut stream = next_request(&listener).await;
    until(|| status.borrow().ready).await;
    bench.fake.lock().ready.clear();
    stream.write_all(OK).await.unwrap();
    assert_eq!(bench.finish(worker).await.completed, 1);
}

#[tokio::test]
async fn a_stopped_request_keeps_its_slot_until_the_application_responds() {
    let (listener, url) = listen().await;
    let mut bench = bench_for(url);
    bench.config.grace = Duration::from_millis(100);
    bench.fake.lock().lease_ms = 2_000;
    let worker = bench.start();
    let (first, second) = (bench.fake.push(""), bench.fake.push(""));
    let mut ignoring = next_request(&listener).await;
    let lease = *bench.fake.lock().leased.keys().next().unwrap();
    bench.fake.lock().cancel.insert(lease);
    assert!(
        !read_request(&mut ignoring).await,
        "the connection is closed"
    );
    assert_eq!(bench.fake.outcome(first).await, Settlement::Release);
    bench.fake.lock().ready.retain(|job| job.id == second.0);
    assert!(
        timeout(Duration::from_secs(1), listener.accept())
            .await
            .is_err()
    );

    ignoring.write_all(OK).await.unwrap();
    next_request(&listener).await.write_all(OK).await.unwrap();
    assert!(matches!(
        bench.fake.outcome(second).await,
        Settlement::Complete(_)
    ));
    bench.finish(worker).await;
}
