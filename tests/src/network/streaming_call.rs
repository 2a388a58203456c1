use http_body_util::{BodyStream, StreamBody};
use tokio::time::sleep;
use tokio_stream::StreamExt;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::Request;

use super::links::Outcome;
use super::{Lost, Network, Peer};

/// The streaming RPCs that carry a sequence of requests.
const STREAMING_RPCS: [&str; 1] = ["/cairn.v1.Raft/StreamAppend"];

/// A streaming call in which each request and response can be delayed or lost individually.
///
/// A lost message ends the call. Opening the call carries no message and always succeeds.
pub(super) struct StreamingCall {
    network: Network,
    from: Peer,
    to: Peer,
}

impl StreamingCall {
    /// Returns the streaming call that `request` opens, or `None` for any other RPC.
    pub(super) fn of(request: &Request<Body>, network: &Network, from: Peer, to: Peer) -> Option<Self> {
        STREAMING_RPCS.contains(&request.uri().path()).then(|| Self { network: network.clone(), from, to })
    }

    pub(super) fn requests(&self, messages: Body) -> Body {
        let (network, from, to) = (self.network.clone(), self.from, self.to);
        apply_faults(messages, move || network.request_outcome(from, to))
    }

    pub(super) fn responses(&self, messages: Body) -> Body {
        let (network, from, to) = (self.network.clone(), self.from, self.to);
        apply_faults(messages, move || network.response_outcome(from, to))
    }
}

/// Delays or drops each message of a body, as decided by `draw`.
fn apply_faults(messages: Body, draw: impl Fn() -> Outcome + Send + 'static) -> Body {
    let carried = BodyStream::new(messages).then(move |frame| {
        let is_message = frame.as_ref().is_ok_and(|frame| frame.data_ref().is_some_and(|bytes| !bytes.is_empty()));
        let outcome = is_message.then(&draw);
        async move {
            match outcome {
                None => frame,
                Some(Outcome::Arrives { after }) => {
                    sleep(after).await;
                    frame
                }
                Some(Outcome::Lost { after } | Outcome::CutOff { after }) => {
                    sleep(after).await;
                    Err(Status::unavailable(Lost.to_string()))
                }
            }
        }
    });
    Body::new(StreamBody::new(carried))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use http_body_util::{BodyStream, Full};
    use tokio_stream::StreamExt;
    use tonic::body::Body;

    use super::super::{Network, Peer};
    use super::StreamingCall;

    #[tokio::test(start_paused = true)]
    async fn link_state_applies_to_each_message() {
        let (network, from, to) = (Network::new(1), Peer::Master(1), Peer::Master(2));
        let streaming_call = StreamingCall { network: network.clone(), from, to };
        let message = || Body::new(Full::new(Bytes::from_static(b"message")));
        let arrives = async |body| BodyStream::new(body).next().await.is_some_and(|frame| frame.is_ok());
        assert!(arrives(streaming_call.requests(message())).await);
        assert!(arrives(streaming_call.responses(message())).await);
        network.cut(to, from);
        assert!(arrives(streaming_call.requests(message())).await);
        assert!(!arrives(streaming_call.responses(message())).await);
        network.cut(from, to);
        assert!(!arrives(streaming_call.requests(message())).await);
        assert_eq!((network.stats().delivered, network.stats().cut_off), (1, 2));
    }
}
