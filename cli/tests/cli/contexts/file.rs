//! The place, the forms and the errors of the contexts file.

use super::{FILE, Home};

const SHOW: &str = "config show --context a";

#[test]
fn paths_are_relative_to_the_file_in_each_encoding() {
    let home = Home::with(&[]);
    home.write("x/quorate/a.token", "canary");
    home.write("ca.crt", "");
    let file = "\u{feff}[contexts.a]\r\nservers = ['127.0.0.1:1', '127.0.0.1:2']\r\nservers_token_file = 'a.token'\r\n\
                servers_ca = '~/ca.crt'\r\nblobs = 'files'\r\n[contexts.b]\r\nwrong = 1";
    let wide = Vec::from_iter(file.encode_utf16().flat_map(u16::to_le_bytes));
    for content in [file.as_bytes(), &wide] {
        home.write("x/quorate/contexts.toml", content);
        for variable in [
            "QUORATE_CONTEXTS_FILE=x/quorate/contexts.toml\r",
            "QUORATE_CONTEXTS_FILE=~/x/quorate/contexts.toml",
            &format!("XDG_CONFIG_HOME={}", home.path("x").display()),
        ] {
            let shown = home.ends(0, &format!("{variable} {SHOW}"), "127.0.0.1:1,127.0.0.1:2");
            for path in ["x/quorate/a.token", "ca.crt", "x/quorate/files"] {
                assert!(shown.contains(home.path(path).to_str().unwrap()), "{shown}");
            }
        }
    }
}

#[test]
fn each_mistake_gets_a_remedy_without_the_secret() {
    let home = Home::with(&[]);
    home.ends(78, SHOW, "has no contexts");
    home.ends(
        78,
        &format!("QUORATE_CONTEXTS_FILE=none {SHOW}"),
        "create it",
    );
    home.ends(
        78,
        "QUORATE_CONTEXT_FILE=x config show",
        "mean QUORATE_CONTEXTS_FILE",
    );
    for (entry, expected) in [
        ("", "add servers"),
        ("servers\u{a0}= 'x'", "no-break spaces"),
        ("servers = ''", "servers is empty"),
        ("token = canary", "contexts.toml:2: this is not TOML"),
        ("token = 'canary'", "use servers, servers_token_file"),
        ("servers_token_file = 'canary'", "write the path of a file"),
        (
            "servers = 'http://u:canary@127.0.0.1:1'",
            "the context's `servers_token_file`",
        ),
        (
            "servers = 'https://127.0.0.1:1'",
            "the context's `servers_ca`",
        ),
        (
            "servers = '127.0.0.1:1'\nkube_context = 'k'",
            "applies only to servers",
        ),
        ("servers = '127.0.0.1:1'\nblobs = 's3://b'", "blobs_env"),
        ("blobs_env.aws_profile = 'a'", "in capitals"),
        ("blobs_env.PROFILE = 'a'", "no bucket reads PROFILE"),
        ("servers = 'kubernetes://media/q'", "add kube_context"),
        ("store = 'kubernetes'", "pass --store"),
        ("[contexts.a.b]", "needs quotes"),
        ("[context.b]", "[contexts.NAME]"),
    ] {
        home.write(FILE, format!("[contexts.a]\n{entry}"));
        home.ends(78, SHOW, expected);
    }
    home.write(
        FILE,
        "contexts.a.store = 'postgres://u:canary@127.0.0.1:1/d'",
    );
    home.ends(0, SHOW, "postgres://");
    for line in ["queue list", "scatter query f"] {
        home.ends(78, &format!("{line} --context a"), "only a store");
    }
}
