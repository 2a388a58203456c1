use cairn_proto::wire::key_value_server::KeyValue;

use super::{LeaderService, plain_handlers};

/// The public key-value service.
impl KeyValue for LeaderService {
    plain_handlers! {
        get(GetValueRequest) -> GetValueResponse:
            read |leader, request| leader.values.get(request).await;
        list(ListValuesRequest) -> ListValuesResponse:
            read |leader, request| leader.values.list(request).await;
        put(PutValueRequest) -> PutValueResponse:
            change_with(request.value.len()) |leader, request| leader.values.put(request).await;
        append(AppendValueRequest) -> AppendValueResponse:
            change_with(request.suffix.len()) |leader, request| leader.values.append(request).await;
    }
}
