use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use hyper_util::rt::TokioIo;
use tokio_util::task::AbortOnDropHandle;
use tonic::codegen::Service;
use tonic::transport::{Channel, Endpoint, Uri};

use super::{ByteStream, Connector};

/// Returns a tonic channel that connects through `connector` on its first request.
pub fn lazy_channel<C: Connector + Clone + 'static>(connector: C, endpoint: &Endpoint) -> Channel {
    endpoint.connect_with_connector_lazy(DialService(connector))
}

#[derive(Debug, Clone)]
struct DialService<C>(C);

impl<C: Connector> Service<Uri> for DialService<C> {
    type Response = TokioIo<Box<dyn ByteStream>>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let dialled = uri.authority().map(|address| self.0.dial(address.as_str()));
        Box::pin(async move {
            let unnamed = || io::Error::new(io::ErrorKind::InvalidInput, format!("URI {uri} has no host"));
            // tonic polls this future only while a request waits. Spawn a task so that the attempt outlives requests
            // with short deadlines.
            let dialling = AbortOnDropHandle::new(tokio::spawn(dialled.ok_or_else(unnamed)?));
            Ok(TokioIo::new(dialling.await??))
        })
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use tonic::codegen::Service;
    use tonic::transport::Uri;

    use super::DialService;
    use crate::dial::TcpConnector;

    #[tokio::test]
    async fn uri_without_host_is_rejected() {
        let Err(error) = DialService(TcpConnector).call(Uri::from_static("/service")).await else { panic!("dialled") };
        assert_eq!(error.kind(), io::ErrorKind::InvalidInput);
        assert_eq!(error.to_string(), "URI /service has no host");
    }
}
