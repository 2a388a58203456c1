//! Sends any RPC with the administrator's credentials, without the checks of the client library.

use std::fs;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use cairn_proto::Refusal;
use cairn_proto::security::{Credentials, Peer, Protection};
use cairn_proto::transport::{Connector, Liveness, TcpConnector, channel};
use cairn_tests::{COMMAND_DEADLINE, DevCluster, wait};
use prost::Message;
use tokio::runtime::Runtime;
use tonic::client::Grpc;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

pub(super) struct Connection {
    master: Channel,
    protection: Protection,
    runtime: Runtime,
}

impl Connection {
    /// Connects to a cluster with one master.
    pub(super) fn open(cluster: &DevCluster) -> Self {
        let pem = fs::read_to_string(cluster.credentials("administrator")).unwrap();
        let protection = Protection::new(&Credentials::of_variable("the test", &pem).unwrap(), false).unwrap();
        let runtime = Runtime::new().unwrap();
        Self { master: connect(&runtime, &protection, cluster.masters(), Peer::Master), protection, runtime }
    }

    /// Calls `rpc`, which has the form `Service/Method`, on the master.
    pub(super) fn call<R: Message + Default>(&self, rpc: &str, request: &impl Message) -> Result<R, String> {
        Ok(R::decode(self.send(None, rpc, request.encode_to_vec())?).unwrap())
    }

    /// Sends an encoded request to the node at an address, or else to the master.
    pub(super) fn send(&self, node: Option<&str>, rpc: &str, request: Vec<u8>) -> Result<Bytes, String> {
        let node = node.map(|address| connect(&self.runtime, &self.protection, address, Peer::Node));
        let mut grpc = Grpc::new(node.unwrap_or_else(|| self.master.clone()));
        let path: PathAndQuery = format!("/cairn.v1.{rpc}").parse().unwrap();
        let request = Bytes::from(request);
        // On a busy machine, the master can lose its lease for a moment.
        let outcome = wait::until("the master serves", COMMAND_DEADLINE, || {
            self.runtime.block_on(grpc.ready()).unwrap();
            let outcome = self.runtime.block_on(grpc.unary(Request::new(request.to_vec()), path.clone(), Encoded));
            let refusal = outcome.as_ref().err().and_then(Refusal::from_status);
            (!matches!(refusal, Some(Refusal::NotElected { .. } | Refusal::NotReady { .. }))).then_some(outcome)
        });
        outcome.map(Response::into_inner).map_err(|status| format!("{:?}: {}", status.code(), status.message()))
    }
}

fn connect(runtime: &Runtime, protection: &Protection, address: &str, peer: Peer) -> Channel {
    let _context = runtime.enter();
    let connector: Arc<dyn Connector> = Protection::over(Some(protection), Arc::new(TcpConnector), peer);
    channel(&*connector, address, Liveness::STANDARD).unwrap()
}

/// A codec that passes encoded messages through.
struct Encoded;

impl Codec for Encoded {
    type Encode = Vec<u8>;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Encoded {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, message: Vec<u8>, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&message);
        Ok(())
    }
}

impl Decoder for Encoded {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
