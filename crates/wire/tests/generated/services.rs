//! Generates a client and a server for each service. They are thin layers over `certus_wire::rpc`.

use prost_build::{Comments, Method, Service, ServiceGenerator};

pub(crate) struct Services;

impl ServiceGenerator for Services {
    fn generate(&mut self, service: Service, code: &mut String) {
        *code += &client(&service);
        *code += &server(&service);
    }
}

/// The name of the function in `rpc` that makes or answers such a call.
fn kind(method: &Method) -> &'static str {
    match (method.client_streaming, method.server_streaming) {
        (false, false) => "unary",
        (true, false) => "client_streaming",
        (true, true) => "streaming",
        (false, true) => "server_streaming",
    }
}

fn full_name(service: &Service) -> String {
    match service.package.as_str() {
        "" => service.proto_name.clone(),
        package => format!("{package}.{}", service.proto_name),
    }
}

fn path(service: &Service, method: &Method) -> String {
    format!("/{}/{}", full_name(service), method.proto_name)
}

/// The name of the service in snake case.
fn module(service: &Service) -> String {
    let words = service
        .name
        .chars()
        .flat_map(|c| c.is_uppercase().then_some('_').into_iter().chain(c.to_lowercase()));
    words.skip(1).collect()
}

fn docs(comments: &Comments) -> String {
    let mut docs = String::new();
    comments.append_with_indent(0, &mut docs);
    docs
}

fn client_method(service: &Service, method: &Method) -> String {
    let Method { name, input_type, output_type, .. } = method;
    let (docs, kind, path) = (docs(&method.comments), kind(method), path(service, method));
    let (request, into) = match method.client_streaming {
        true => (format!("IntoStreamingRequest<Message = super::{input_type}>"), "into_streaming_request"),
        false => (format!("IntoRequest<super::{input_type}>"), "into_request"),
    };
    let call = format!("self.0.{kind}({path:?}, request.{into}())");
    let head = format!("fn {name}(&mut self, request: impl tonic::{request})");
    match method.server_streaming {
        true => {
            let reply = format!("tonic::Response<rpc::Incoming<super::{output_type}>>");
            format!("{docs} pub async {head} -> Result<{reply}, tonic::Status> {{ {call}.await }}")
        }
        false => format!("{docs} pub {head} -> rpc::Reply<'_, super::{output_type}> {{ {call} }}"),
    }
}

fn client(service: &Service) -> String {
    let (name, module, docs) = (&service.name, module(service), docs(&service.comments));
    let methods: String = service.methods.iter().map(|method| client_method(service, method)).collect();
    format!(
        "pub mod {module}_client {{
            use crate::rpc;
            {docs}
            #[derive(Debug, Clone)]
            pub struct {name}Client<T>(rpc::Client<T>);
            impl<T: rpc::Transport> {name}Client<T> {{
                pub fn new(transport: T) -> Self {{ Self::with_origin(transport, http::Uri::default()) }}
                pub fn with_origin(transport: T, origin: http::Uri) -> Self {{
                    Self(rpc::Client::new(transport, origin))
                }}
                /// Limits the size of a received message. The default is 4 MiB.
                #[must_use]
                pub fn max_decoding_message_size(self, limit: usize) -> Self {{
                    Self(self.0.max_decoding_message_size(limit))
                }}
                /// Limits the size of a sent message. The default is no limit.
                #[must_use]
                pub fn max_encoding_message_size(self, limit: usize) -> Self {{
                    Self(self.0.max_encoding_message_size(limit))
                }}
                {methods}
            }}
        }}"
    )
}

fn trait_method(method: &Method) -> String {
    let message = |name: &str, is_stream: bool, stream: &str| match is_stream {
        true => format!("rpc::{stream}<super::{name}>"),
        false => format!("super::{name}"),
    };
    format!(
        "{} async fn {}(&self, request: tonic::Request<{}>) -> Result<tonic::Response<{}>, tonic::Status>;",
        docs(&method.comments),
        method.name,
        message(&method.input_type, method.client_streaming, "Incoming"),
        message(&method.output_type, method.server_streaming, "Outgoing"),
    )
}

fn server(service: &Service) -> String {
    let (name, module, docs) = (&service.name, module(service), docs(&service.comments));
    let full_name = full_name(service);
    let methods: String = service.methods.iter().map(trait_method).collect();
    let route = |method: &Method| {
        let (path, kind) = (path(service, method), kind(method));
        format!("{path:?} => call.{kind}(service, |service, request| service.{}(request)),", method.name)
    };
    let routes: String = service.methods.iter().map(route).collect();
    format!(
        "pub mod {module}_server {{
            use std::sync::Arc;
            use std::task::{{Context, Poll}};
            use tonic::body::Body;
            use crate::rpc;
            {docs}
            #[tonic::async_trait]
            pub trait {name}: Send + Sync + 'static {{ {methods} }}
            #[derive(Clone)]
            pub struct {name}Server {{ service: Arc<dyn {name}>, message_bytes_max: Option<usize> }}
            impl {name}Server {{
                pub fn new(service: impl {name}) -> Self {{
                    Self {{ service: Arc::new(service), message_bytes_max: None }}
                }}
                /// Limits the size of a received message. The default is 4 MiB.
                #[must_use]
                pub fn max_decoding_message_size(self, limit: usize) -> Self {{
                    Self {{ message_bytes_max: Some(limit), ..self }}
                }}
            }}
            impl tonic::codegen::Service<http::Request<Body>> for {name}Server {{
                type Response = http::Response<Body>;
                type Error = !;
                type Future = rpc::Answer;
                fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), !>> {{
                    Poll::Ready(Ok(()))
                }}
                fn call(&mut self, request: http::Request<Body>) -> rpc::Answer {{
                    let service = self.service.clone();
                    let call = rpc::Call {{ request, message_bytes_max: self.message_bytes_max }};
                    match call.request.uri().path() {{ {routes} _ => call.unimplemented() }}
                }}
            }}
            impl tonic::server::NamedService for {name}Server {{ const NAME: &'static str = {full_name:?}; }}
        }}"
    )
}
