//! Proves how URLs are read, without a server.

use super::*;
use crate::tls::Mode;
use tokio_postgres::config::ChannelBinding;

fn hosts_of(url: &str) -> String {
    let hosts = Url::parse(url).unwrap().hosts;
    Vec::from_iter(hosts.iter().map(Host::to_string)).join(" ")
}

#[test]
fn the_urls_of_providers_are_understood() {
    let url = "postgresql://a%40b:p%2Fw@+d@db.example/my%20db?sslmode=require&channel_binding=require&options=-csearch_path%3Dx\n";
    let Url { config, tls, .. } = Url::parse(url).unwrap();
    assert_eq!(config.get_user(), Some("a@b"));
    assert_eq!(config.get_password(), Some(b"p/w@+d".as_slice()));
    assert_eq!(config.get_dbname(), Some("my db"));
    assert_eq!(config.get_options(), Some("-csearch_path=x"));
    assert_eq!(config.get_channel_binding(), ChannelBinding::Require);
    assert_eq!(tls.mode, Mode::Require);
    assert_eq!(hosts_of("postgres://u@a,[::1]:7,b:8"), "a:5432 [::1]:7 b:8");
    assert_eq!(hosts_of("postgres://?user=u@v&host=a,b&port=7"), "a:7 b:7");
    assert_eq!(hosts_of("postgres://u@/d?host=/run"), "/run/.s.PGSQL.5432");
    assert_eq!(hosts_of("postgres://u@%2Frun:7/d"), "/run/.s.PGSQL.7");
    assert_eq!(
        hosts_of("postgres://u@a,b:7?hostaddr=,::1"),
        "a:5432 b:7 (::1)"
    );
    assert_eq!(
        hosts_of("postgres://u@:7?hostaddr=::1,::2"),
        "[::1]:7 [::2]:7"
    );
}

#[test]
fn an_error_names_the_problem_and_no_part_of_the_password() {
    for (url, problem) in [
        ("mysql://u:secret@h", "scheme"),
        ("postgres://h/d?password=secret", "user is missing"),
        ("postgres://u:secret@/d", "host is missing"),
        ("postgres://u:secret@h:0", "port"),
        ("postgres://u:secret@a,b?port=1,2,3", "numbers of hosts"),
        ("postgres://u:secret/secret@h/d", "percent-encode"),
        ("postgres://u:a@secret/secret@h/d", "percent-encode"),
        ("postgres://u:secret?secret@h/d", "percent-encode"),
        ("postgres://u@h?password=a&secret", "percent-encode"),
        ("postgres://u:secret%00@h", "NUL"),
        ("postgres://u:secret@h?pool=1", "\"pool\" is unknown"),
        ("postgres://u@h?sslmode=secret", "verify-full"),
        ("postgres://u@h?sslmode=verify-ca", "sslrootcert"),
        (
            "postgres://u@h?sslrootcert=system&sslmode=require",
            "verify-full",
        ),
        ("postgres://u@h?sslcert=a", "sslkey"),
        ("postgres://u@h?sslnegotiation=direct", "sslmode=require"),
        ("postgres://u@h?target_session_attrs=standby", "primary"),
        ("postgres://u@h?pass%77ord=a&secret", "percent-encode"),
        (
            "postgres://u@h?oauth_client_secret=a&secret",
            "percent-encode",
        ),
        ("postgres://u@h?hostaddr=secret", "IP addresses"),
        ("postgres://u@h?keepalives=secret", "number"),
        ("postgres://u@h?sslmode=", "verify-full"),
        ("postgres://u@h?service=secret", "pg_service.conf"),
        ("postgres://u@h?replication=database", "replication"),
        ("postgres://u@h?gssencmode=require", "disable"),
        ("postgres://u@h?sslrootcert=a&sslcrl=b", "remove sslcrl"),
        ("postgres://u@h?host=/run&requirepeer=a", "requirepeer"),
        (
            "postgres://u@h?require_auth=scram-sha-256",
            "channel_binding",
        ),
        ("postgres://u@h?require_auth=!secret", "channel_binding"),
        ("postgres://u@h?schema=A", "a-z"),
        ("postgres://u@h?election_schema=", "1 to 63"),
        ("postgres://u@h?election_schema=a%0A", "control"),
    ] {
        let detail = Url::parse(url).err().unwrap().detail;
        assert!(detail.contains(problem), "{url}: {detail}");
        assert!(!detail.contains("secret"), "{url}: {detail}");
    }
}

fn with(parameters: &str) -> Url {
    Url::parse(&format!("postgres://u@h?{parameters}")).unwrap()
}

#[test]
fn each_wait_has_a_limit_that_the_url_can_change() {
    for (parameters, connect, unacknowledged) in [
        ("", 5, 15),
        ("connect_timeout=30&tcp_user_timeout=9000", 30, 9),
        ("connect_timeout=-1&tcp_user_timeout=0", 60, 15),
        ("connect_timeout=0&host=a,b&keepalives_count=0", 5, 15),
        (
            "keepalives_idle=30&keepalives_interval=10&keepalives_count=5",
            5,
            80,
        ),
    ] {
        let url = with(parameters);
        assert_eq!(url.connect_timeout.as_secs(), connect, "{parameters}");
        let timeout = url.config.get_tcp_user_timeout().unwrap();
        assert_eq!(timeout.as_secs(), unacknowledged, "{parameters}");
    }
}

#[test]
fn the_search_path_is_read_as_by_the_server() {
    for (options, path) in [
        ("-c search_path=a", Some("a")),
        ("-csearch_path=a  --Search-Path=B,c -cgeqo=off", Some("B,c")),
        (r"-e -S 64 -ec search_path=a,\ b\\c\", Some(r"a, b\c")),
        ("-csearch_path=", Some("")),
        (r"-capplication_name=a\ -csearch_path=b", None),
    ] {
        let found = with(&format!("options={options}")).search_path();
        assert_eq!(found.as_deref(), path, "{options}");
    }
}
