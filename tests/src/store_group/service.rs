use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use cairn_master::store::ReplicatedStore;
use cairn_proto::transport;
use cairn_proto::wire::key_value_server::KeyValueServer;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};

use super::faulty_key_value::FaultyKeyValue;

/// The variant of the key-value service that masters run: the real one, or one with a bug that tests must detect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ServiceVariant {
    /// The production service.
    #[default]
    Correct,
    /// Every master serves gets from its local state, even if it is not elected.
    StaleReads,
    /// Retried writes are applied again instead of being deduplicated.
    DuplicateWrites,
}

impl ServiceVariant {
    /// Returns true if the faulty service handles the RPC at `path`.
    fn is_faulty_at(self, path: &str) -> bool {
        match self {
            Self::Correct => false,
            Self::StaleReads => path == "/cairn.v1.KeyValue/Get",
            Self::DuplicateWrites => matches!(path, "/cairn.v1.KeyValue/Put" | "/cairn.v1.KeyValue/Append"),
        }
    }
}

/// The services of one master, with some key-value RPCs optionally routed to the faulty service.
#[derive(Clone)]
pub(super) struct Services {
    service: ServiceVariant,
    real: transport::Services,
    faulty: KeyValueServer<FaultyKeyValue>,
}

impl Services {
    pub(super) fn new(service: ServiceVariant, real: transport::Services, store: Arc<ReplicatedStore>) -> Self {
        Self { service, real, faulty: KeyValueServer::new(FaultyKeyValue::new(store)) }
    }
}

impl tonic::codegen::Service<Request<Body>> for Services {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.real.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        if self.service.is_faulty_at(request.uri().path()) {
            return self.faulty.call(request);
        }
        self.real.call(request)
    }
}
