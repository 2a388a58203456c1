//! The table syntax for handlers that only pass their request through the gate.

/// Implements methods of a service for `LeaderService`. A row names the method and its messages, then the method of the
/// `RequestGate`, and then the work. An optional third parameter receives the rights of the sender's access key.
macro_rules! plain_handlers {
    ($(
        $method:ident($input:ident) -> $output:ident:
            $gate:ident $(($bytes:expr))? |$leader:ident, $message:pat_param $(, $rights:ident)?| $work:expr;
    )+) => {$(
        // `async_trait` does not expand macros, so this is the signature that it would generate.
        fn $method<'service: 'call, 'call>(
            &'service self,
            request: tonic::Request<cairn_proto::wire::$input>,
        ) -> futures_util::future::BoxFuture<'call, super::RpcResult<cairn_proto::wire::$output>> {
            $(let $rights = super::sender::peer_of(&request);)?
            let $message = request.into_inner();
            Box::pin(self.gate.$gate($($bytes,)? move |$leader| async move {
                $(let $rights = $leader.rights($rights)?;)?
                $work
            }))
        }
    )+};
}

pub(super) use plain_handlers;
