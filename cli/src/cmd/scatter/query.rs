//! `quorate scatter query`: prints the merged response.

use super::request::{Request, has_result};
use super::{header, warnings};
use crate::errors::{Failure, Outcome};
use crate::output::{Output, write_out};
use crate::rest;
use http::HeaderMap;
use quorate_core::runtime::settings::ClientFlags;
use std::io::IsTerminal as _;

pub(super) async fn run(request: &Request, flags: &ClientFlags, output: Output) -> Outcome {
    let reply = request.send(HeaderMap::new(), flags, output).await?;
    if has_result(&reply) {
        print_body(&reply.body)?;
    }
    for warning in warnings(&reply) {
        output.warn(warning);
    }

    if !has_result(&reply) {
        return Err(rest::problem(&reply).into());
    }
    if header(&reply, "quorate-complete") != "true" {
        let shards = header(&reply, "quorate-shards");
        return Err(Failure::refused(format!(
            "the response is partial: {shards}"
        )));
    }
    Ok(())
}

fn print_body(body: &[u8]) -> Outcome {
    write_out(body)?;
    // Otherwise, a warning or the prompt of the shell would follow on the same line.
    if std::io::stdout().is_terminal() && body.last().is_some_and(|last| *last != b'\n') {
        write_out(b"\n")?;
    }
    Ok(())
}
