//! Code generator for the gRPC clients and servers.
//!
//! tonic's generator makes each call generic over its messages, so every calling crate compiles tonic again, which took
//! half of the build time. This generator erases the message type at the start of a call (`transport::WireMessage`).

use std::collections::BTreeSet;

use prost_build::{Method, Service, ServiceGenerator};

/// The unary methods whose requests carry cells. They use the framing of streams, which does not copy large fields.
const BULK_METHODS: [&str; 1] = ["SealBlob"];

#[derive(Default)]
pub(crate) struct Services {
    /// Message types that unary calls use.
    messages: BTreeSet<String>,
    paths: Vec<String>,
}

impl ServiceGenerator for Services {
    fn generate(&mut self, service: Service, code: &mut String) {
        let unary = service.methods.iter().filter(|method| !is_streaming(method));
        let messages = unary.flat_map(|method| [&method.input_type, &method.output_type]);
        let new = messages.filter(|message| self.messages.insert((*message).clone()));
        code.extend(new.map(|message| format!("crate::transport::wire_message!({message});\n")));
        code.push_str(&client(&service));
        code.push_str(&server(&service));
        self.paths.extend(service.methods.iter().map(|method| path(&service, method)));
    }

    fn finalize_package(&mut self, _: &str, code: &mut String) {
        code.push_str("/// The paths of all RPC methods.\npub const PATHS: &[&str] = &[");
        code.extend(self.paths.iter().map(|path| format!("{path:?},")));
        code.push_str("];\n");
    }
}

fn is_streaming(method: &Method) -> bool {
    method.client_streaming || method.server_streaming
}

fn unary_kind(method: &Method) -> &'static str {
    if BULK_METHODS.contains(&method.proto_name.as_str()) { "bulk_unary" } else { "unary" }
}

fn path(service: &Service, method: &Method) -> String {
    format!("/{}.{}/{}", service.package, service.proto_name, method.proto_name)
}

fn each(service: &Service, write: impl Fn(&Method) -> String) -> String {
    service.methods.iter().map(write).collect()
}

/// Returns a method's request and response types, as paths relative to the generated service module.
fn messages(method: &Method) -> (String, String) {
    (format!("super::{}", method.input_type), format!("super::{}", method.output_type))
}

/// Converts a service or method name to snake case.
fn snake_case(name: &str) -> String {
    let mut snake = String::new();
    for letter in name.chars() {
        if letter.is_uppercase() && !snake.is_empty() {
            snake.push('_');
        }
        snake.extend(letter.to_lowercase());
    }
    snake
}

fn client(service: &Service) -> String {
    let (name, module) = (&service.name, snake_case(&service.name));
    let constants = each(service, |method| {
        let (constant, path) = (method.name.to_uppercase(), path(service, method));
        let (input, output) = messages(method);
        format!("pub const {constant}: Method<{input}, {output}> = Method::new(\"{path}\");\n")
    });
    let methods = each(service, |method| {
        let (function, constant) = (&method.name, method.name.to_uppercase());
        let (input, output) = messages(method);
        let (kind, request, answer) = match (method.client_streaming, method.server_streaming) {
            (false, false) => (unary_kind(method), input, output),
            (false, true) => ("server_streaming", input, format!("crate::transport::MessageStream<{output}>")),
            (true, false) => ("client_streaming", stream_of(&input), output),
            (true, true) => ("streaming", stream_of(&input), format!("crate::transport::MessageStream<{output}>")),
        };
        format!(
            "pub async fn {function}(&mut self, request: {request}) -> Result<Response<{answer}>, Status> {{
                self.client.{kind}(Self::{constant}, request).await
            }}\n"
        )
    });
    format!(
        "pub mod {module}_client {{
            use crate::transport::{{RpcClient, Method, Route}};
            use tonic::{{Response, Status}};

            /// Client for the `{name}` service.
            #[derive(Debug, Clone)]
            pub struct {name}Client {{
                client: RpcClient,
            }}

            impl {name}Client {{
                {constants}

                pub fn new(route: impl Into<Route>) -> Self {{
                    Self {{ client: RpcClient::new(route.into()) }}
                }}

                /// Sets the maximum size of request and response messages.
                #[must_use]
                pub fn message_limit(self, limit_bytes: usize) -> Self {{
                    Self {{ client: self.client.message_limit(limit_bytes) }}
                }}

                {methods}
            }}
        }}\n"
    )
}

fn stream_of(message: &str) -> String {
    format!("impl tokio_stream::Stream<Item = {message}> + Send + 'static")
}

fn server(service: &Service) -> String {
    let (name, module) = (&service.name, snake_case(&service.name));
    let full_name = format!("{}.{}", service.package, service.proto_name);
    let methods = each(service, |method| {
        let (function, stream) = (&method.name, format!("{}Stream", method.proto_name));
        let (input, output) = messages(method);
        let request = if method.client_streaming { format!("crate::transport::MessageStream<{input}>") } else { input };
        let (declared, answer) = if method.server_streaming {
            let items = format!("tokio_stream::Stream<Item = Result<{output}, Status>> + Send + 'static");
            (format!("type {stream}: {items};\n"), format!("Self::{stream}"))
        } else {
            (String::new(), output)
        };
        format!(
            "{declared}
            async fn {function}(&self, request: Request<{request}>) -> Result<Response<{answer}>, Status>;\n"
        )
    });
    let arms = each(service, |method| {
        let (function, proto_name, path) = (&method.name, &method.proto_name, path(service, method));
        let kind = match (method.client_streaming, method.server_streaming) {
            (false, false) => unary_kind(method),
            (false, true) => "server_streaming",
            (true, false) => "client_streaming",
            (true, true) => "streaming",
        };
        format!(
            "\"{path}\" => {{
                static METHOD: MethodMetrics = MethodMetrics::new(\"{name}\", \"{proto_name}\");
                dispatch::{kind}(&METHOD, limit, request, service, |service, request| service.{function}(request))
            }}\n"
        )
    });
    format!(
        "pub mod {module}_server {{
            use std::convert::Infallible;
            use std::sync::Arc;
            use std::task::{{Context, Poll}};

            use crate::transport::MethodMetrics;
            use crate::transport::dispatch::{{self, ResponseFuture}};
            use tonic::body::Body;
            use tonic::codegen::http;
            use tonic::{{Request, Response, Status}};

            /// Handlers for the methods of the `{name}` service.
            #[tonic::async_trait]
            pub trait {name}: Send + Sync + 'static {{
                {methods}
            }}

            /// Server for the `{name}` service.
            #[derive(Debug)]
            pub struct {name}Server<T> {{
                service: Arc<T>,
                limit_bytes: usize,
            }}

            impl<T> {name}Server<T> {{
                pub fn new(service: T) -> Self {{
                    Self {{ service: Arc::new(service), limit_bytes: crate::MESSAGE_LIMIT_BYTES }}
                }}

                /// Sets the maximum size of request and response messages.
                #[must_use]
                pub fn message_limit(self, limit_bytes: usize) -> Self {{
                    Self {{ limit_bytes, ..self }}
                }}
            }}

            impl<T> Clone for {name}Server<T> {{
                fn clone(&self) -> Self {{
                    Self {{ service: Arc::clone(&self.service), limit_bytes: self.limit_bytes }}
                }}
            }}

            impl<T> tonic::server::NamedService for {name}Server<T> {{
                const NAME: &'static str = \"{full_name}\";
            }}

            impl<T: {name}> tonic::codegen::Service<http::Request<Body>> for {name}Server<T> {{
                type Response = http::Response<Body>;
                type Error = Infallible;
                type Future = ResponseFuture;

                fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {{
                    Poll::Ready(Ok(()))
                }}

                fn call(&mut self, request: http::Request<Body>) -> ResponseFuture {{
                    let (service, limit) = (Arc::clone(&self.service), self.limit_bytes);
                    match request.uri().path() {{
                        {arms}
                        _ => dispatch::unknown(&request),
                    }}
                }}
            }}
        }}\n"
    )
}
