//! Proves which connections a full listener closes, and which it spares.

use super::*;

fn from(address: &str) -> IpAddr {
    address.parse().unwrap()
}

fn is_open(slot: &ConnectionSlot) -> bool {
    !slot.0.closed.is_cancelled()
}

/// A full listener closes connections in this order: without authorization, idle, and of each those of the address with
/// the most connections. It closes none with a request in progress.
#[tokio::test(start_paused = true)]
async fn a_new_connection_replaces_the_least_important_one() {
    let listener = Connections::new("test", 5, u64::MAX);
    let admit = |address: &str| listener.admit(from(address)).unwrap();
    let (busy, idle) = (admit("10.0.0.1"), admit("10.0.0.1"));
    let request = busy.0.begin_request();
    busy.0.authorize();
    idle.0.authorize();
    let single = admit("10.0.0.2");
    tokio::time::advance(IDLE_AFTER).await;
    let many = [admit("2001:db8::1"), admit("2001:db8::2")];
    tokio::time::advance(IDLE_AFTER).await;

    let newcomers = [admit("10.0.0.3"), admit("10.0.0.4")];
    let is_open = |connections: &[ConnectionSlot]| -> Vec<bool> {
        let closed = connections.iter().map(|slot| &slot.0.closed);
        closed.map(|closed| !closed.is_cancelled()).collect()
    };
    // First one of the address with the most connections, then the oldest one.
    assert_eq!(is_open(&many).iter().filter(|open| **open).count(), 1);
    assert_eq!(is_open(&[single]), [false]);
    for connection in newcomers.iter().chain(&many) {
        connection.0.authorize();
    }
    let _last = admit("10.0.0.5");
    assert_eq!(is_open(&[busy, idle]), [true, false]);
    drop(request);
}

/// A request that has arrived is read before the connections behind it in the queue of the kernel can displace it.
#[tokio::test]
async fn a_burst_does_not_displace_a_connection_whose_request_has_arrived() {
    let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let connect = |_| std::net::TcpStream::connect(socket.local_addr().unwrap()).unwrap();
    let mut clients = Vec::from_iter((0..40).map(connect));
    std::io::Write::write_all(&mut clients[0], b"GET").unwrap();

    let listener = Connections::new("test", 16, u64::MAX);
    let (stream, probe) = listener.accept(&socket).await;
    let connection = Arc::clone(&probe.0);
    let _reader = tokio::spawn(async move {
        stream.readable().await.unwrap();
        connection.authorize();
        connection.begin_request()
    });
    let mut silent = Vec::new();
    for _ in 1..clients.len() {
        silent.push(listener.accept(&socket).await.1);
    }
    assert!(is_open(&probe) && !is_open(&silent[0]));
}

/// If all connections are in use, a new one waits until one has ended or is idle.
#[tokio::test(start_paused = true)]
async fn connections_in_use_stay_open() {
    let listener = Connections::new("test", 1, u64::MAX);
    let used = listener.admit(from("10.0.0.1")).unwrap();
    used.0.authorize();
    let request = used.0.begin_request();
    tokio::time::advance(Duration::from_secs(3600)).await;
    assert!(listener.admit(from("10.0.0.2")).is_none());
    drop(request);
    assert!(listener.admit(from("10.0.0.2")).is_none(), "just used");
    tokio::time::advance(IDLE_AFTER).await;
    assert!(listener.admit(from("10.0.0.2")).is_some());
    assert!(!is_open(&used));
}

/// Fills a listener with connections that have sent nothing yet.
fn fill(listener: &Arc<Connections>) -> Vec<ConnectionSlot> {
    let admit = |_| listener.admit(from("10.0.0.1")).unwrap();
    (0..listener.max).map(admit).collect()
}

/// A client may open all its connections before it sends a request, again and again. A few unused ones change nothing.
#[tokio::test(start_paused = true)]
async fn a_burst_waits_instead_of_displacing_its_own_connections() {
    let listener = Connections::with_grace("test", 100, u64::MAX);
    for _ in 0..5 {
        // Nobody waits for these, as for the checks of a load balancer.
        drop(fill(&listener));
        tokio::time::advance(ROOM_INTERVAL).await;
        let burst = fill(&listener);
        tokio::time::advance(grace::GRACE / 2).await;
        assert!(listener.admit(from("10.0.0.1")).is_none());
        assert!(burst.iter().all(is_open));
        for slot in &burst[2..] {
            slot.0.authorize();
        }
        drop(burst);
        tokio::time::advance(ROOM_INTERVAL).await;
    }
}

/// A busy server may take long to read a request on a connection that was idle before.
#[tokio::test]
async fn a_connection_with_an_unread_request_is_not_idle() {
    let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut client = std::net::TcpStream::connect(socket.local_addr().unwrap()).unwrap();
    let listener = Connections::with_grace("test", 1, u64::MAX);
    let (stream, slot) = listener.accept(&socket).await;
    let stream = Arc::new(stream);
    slot.0.attach_socket(&stream);
    slot.0.authorize();
    std::io::Write::write_all(&mut client, b"G").unwrap();
    stream.readable().await.unwrap();
    tokio::time::pause();
    tokio::time::advance(IDLE_AFTER).await;
    assert!(listener.admit(from("10.0.0.2")).is_none());
    // A client that reads no responses always has an unread request.
    tokio::time::advance(grace::GRACE).await;
    assert!(listener.admit(from("10.0.0.2")).is_some());
}

#[tokio::test(start_paused = true)]
async fn strangers_displace_only_a_few_authorized_connections() {
    let listener = Connections::with_grace("test", 100, u64::MAX);
    let authorized = fill(&listener);
    for slot in &authorized {
        slot.0.authorize();
    }
    tokio::time::advance(IDLE_AFTER).await;
    let strangers: Vec<_> = (0..100)
        .filter_map(|_| listener.admit(from("10.0.0.2")))
        .collect();
    assert_eq!(strangers.len(), 16);
    tokio::time::advance(grace::GRACE).await;
    assert!(listener.admit(from("10.0.0.2")).is_some());
    assert_eq!(authorized.iter().filter(|slot| is_open(slot)).count(), 84);
}

/// The order in which a task polls its branches is random, so the test has many rounds.
#[tokio::test(start_paused = true)]
async fn a_request_that_is_read_late_still_authorizes_its_connection() {
    let listener = Connections::new("test", 1, u64::MAX);
    for _ in 0..64 {
        let slot = listener.admit(from("10.0.0.1")).unwrap();
        tokio::time::advance(2 * AUTHORIZATION_MAX).await;
        let serving = async {
            slot.0.authorize();
            sleep(2 * CLOSE_MAX).await;
            Ok(())
        };
        let stop = CancellationToken::new();
        let shut_down = |_: Pin<&mut _>| panic!("the connection is shut down");
        slot.0.drive(serving, &stop, shut_down).await;
    }
}

/// Strangers delay others once in a period, whether they keep their connections or replace them before the grace ends.
#[tokio::test(start_paused = true)]
async fn connections_that_waste_their_grace_suspend_it() {
    let listener = Connections::with_grace("test", 100, u64::MAX);
    let kept = fill(&listener);
    assert!(listener.admit(from("10.0.0.2")).is_none());
    tokio::time::advance(grace::GRACE).await;
    assert!(listener.admit(from("10.0.0.2")).is_some());
    drop(kept);
    let replaced = fill(&listener);
    assert!(listener.admit(from("10.0.0.2")).is_some());
    drop(replaced);

    tokio::time::advance(grace::PERIOD).await;
    let brief = fill(&listener);
    assert!(listener.admit(from("10.0.0.2")).is_none());
    drop(brief);
    let _replaced = fill(&listener);
    assert!(listener.admit(from("10.0.0.2")).is_some());
}

/// The connection with the most data is closed when all together exceed the limit.
#[tokio::test]
async fn data_in_transfer_is_limited() {
    let listener = Connections::new("test", 9, u64::MAX);
    let [small, large] = [1, 2].map(|_| listener.admit(from("10.0.0.1")).unwrap());
    small.0.authorize();
    large.0.authorize();
    let (mut a, mut b) = (small.0.charge(0), large.0.charge(0));
    a.set(BYTES_MAX / 3);
    b.set(BYTES_MAX / 2);
    assert!(is_open(&small) && is_open(&large));
    a.set(BYTES_MAX / 2 + 1);
    assert_eq!((is_open(&small), is_open(&large)), (false, true));
    drop(a);
    b.set(BYTES_MAX);
    assert!(is_open(&large), "the memory of the other one is free");
}

/// Many small connections without authorization neither fill the memory nor displace a larger one that has it.
#[tokio::test]
async fn connections_without_authorization_share_an_eighth_of_the_memory() {
    let listener = Connections::new("test", 99, 80_000);
    let hold = |bytes, is_authorized| {
        let slot = listener.admit(from("10.0.0.1")).unwrap();
        if is_authorized {
            slot.0.authorize();
        }
        let memory = slot.0.charge(bytes);
        is_open(&slot).then_some((slot, memory))
    };
    let (client, _memory) = hold(40_000, true).unwrap();
    let mut others = Vec::new();
    for _ in 0..50 {
        others.extend(hold(1_000, false));
        others.retain(|(slot, _)| is_open(slot));
    }
    assert_eq!(others.len(), 10);
    assert!(is_open(&client) && !client.0.exceeds(0, 3));
}

/// Limits and the audit log see the address of a client in IPv4, and not its mapped form.
#[tokio::test]
async fn all_addresses_include_ipv4_whatever_the_host_does_with_ipv6() {
    let only_ipv6 = TcpSocket::new_v6().inspect(|socket| {
        socket2::SockRef::from(socket).set_only_v6(true).unwrap();
    });
    for ipv6 in [only_ipv6, Err(std::io::ErrorKind::Unsupported.into())] {
        let socket = bind_all(ipv6, 0).unwrap();
        let port = socket.local_addr().unwrap().port();
        let _client = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        let listener = Connections::new("test", 16, u64::MAX);
        let (_stream, slot) = listener.accept(&socket).await;
        assert_eq!(slot.0.source, from("127.0.0.1"));
    }
}

#[tokio::test]
async fn a_port_that_is_in_use_for_ipv6_causes_no_fallback() {
    // The host may have no IPv6.
    if let Ok(other) = TcpListener::bind("[::1]:0").await {
        let port = other.local_addr().unwrap().port();
        let error = listen((Ipv6Addr::UNSPECIFIED, port).into()).unwrap_err();
        assert_eq!(error.kind(), std::io::ErrorKind::AddrInUse);
    }
}
