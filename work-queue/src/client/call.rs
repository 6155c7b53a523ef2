//! Sends one attempt of a call.

use super::{Grpc, Servers, message_of};
use crate::machine::{Answer, Command, Query, Reply, unexpected_reply};
use crate::methods::methods;
use crate::wire::Wire as _;
use quorate_core::error::Error;
use quorate_core::machine::OpKey;
use quorate_proto::queue as pb;
use std::time::Duration;

macro_rules! client {
    (
        commands { $($command:ident $request:ident $response:ident = $variant:ident $of:tt $calls:tt;)* }
        queries { $($query:ident $question:ident $answer:ident = $kind:ident $about:tt;)* }
    ) => {
        /// Sends a command. A request for work waits for `wait_ms`.
        pub(super) async fn execute(
            servers: &Servers,
            mut grpc: Grpc,
            command: Command,
            wait_ms: u64,
            timeout: Duration,
            key: Option<&OpKey>,
        ) -> Result<Reply, Error> {
            macro_rules! send {
                ($method:ident $message:expr) => {{
                    let request = servers.request($message, timeout, key)?;
                    message_of(grpc.$method(request).await)?.try_into()
                }};
            }
            match command {
                $(Command::$variant { .. } => send!($command pb::$request::try_from(command)?),)*
                Command::Settle { settle, then } => send!(settle pb::SettleRequest {
                    settle: settle.into_pb(),
                    then: then.map(|request| pb::LeaseRequest { wait_ms, ..request.into_pb() }),
                }),
                // Only the leader proposes the other commands.
                _ => Err(unexpected_reply()),
            }
        }

        /// Sends a query.
        pub(super) async fn query(
            servers: &Servers,
            mut grpc: Grpc,
            query: Query,
            timeout: Duration,
        ) -> Result<Answer, Error> {
            match query {
                $(Query::$kind { .. } => {
                    let request = servers.request(pb::$question::try_from(query)?, timeout, None)?;
                    message_of(grpc.$query(request).await)?.try_into()
                })*
                Query::Owners { .. } | Query::Scan { .. } | Query::Listed { .. } => Err(unexpected_reply()),
            }
        }
    };
}

methods!(client);
