//! `quorate scatter query`: prints the merged response.

use super::request::{Request, has_result};
use super::{header, warnings};
use crate::errors::{Failure, Outcome};
use crate::output::{Output, write_out};
use crate::rest;
use http::HeaderMap;
use quorate_core::error::{Code, Hint};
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
        let error = rest::problem(&reply);
        let has_calls = matches!(
            error.code,
            Code::InsufficientShards | Code::DeadlineExceeded
        );
        let failure = Failure::from(error);
        return Err(if has_calls {
            advise_explain(failure)
        } else {
            failure
        });
    }
    if header(&reply, "quorate-complete") != "true" {
        let shards = header(&reply, "quorate-shards");
        let failure = Failure::refused(format!("the response is partial: {shards}"));
        return Err(advise_explain(failure));
    }
    Ok(())
}

fn advise_explain(failure: Failure) -> Failure {
    failure.with_hint(Hint::new(
        "`explain` in place of `query` sends the request again, and shows each call and what its leaf objects to",
    ))
}

fn print_body(body: &[u8]) -> Outcome {
    write_out(body)?;
    // Otherwise, a warning or the prompt of the shell would follow on the same line.
    if std::io::stdout().is_terminal() && body.last().is_some_and(|last| *last != b'\n') {
        write_out(b"\n")?;
    }
    Ok(())
}
