use std::marker::PhantomData;

use cairn_proto::transport::buffer_settings;
use prost::Message;
use tonic::codec::Codec;
use tonic_prost::{ProstDecoder, ProstEncoder};

/// A protobuf codec with the same buffer sizes as Cairn's client.
#[derive(Debug, Default)]
pub(crate) struct EtcdCodec<E, D>(PhantomData<(E, D)>);

impl<E: Message + 'static, D: Message + Default + 'static> Codec for EtcdCodec<E, D> {
    type Encode = E;
    type Decode = D;
    type Encoder = ProstEncoder<E>;
    type Decoder = ProstDecoder<D>;

    fn encoder(&mut self) -> ProstEncoder<E> {
        ProstEncoder::new(buffer_settings())
    }

    fn decoder(&mut self) -> ProstDecoder<D> {
        ProstDecoder::new(buffer_settings())
    }
}
