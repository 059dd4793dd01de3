//! Generates the server side of the service discovery of Samaritan.

use tonic_build::manual::{Builder, Method, MethodBuilder, Service};

/// A method with a stream of responses.
fn method(name: &str, route: &str, request: &str, response: &str) -> MethodBuilder {
    Method::builder()
        .name(name)
        .route_name(route)
        .input_type(format!("super::wire::{request}"))
        .output_type(format!("super::wire::{response}"))
        .codec_path("tonic_prost::ProstCodec")
        .server_streaming()
}

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let subscription = |name, route, response| {
        method(name, route, "Subscription", response).client_streaming().build()
    };
    let service = Service::builder()
        .package("api")
        .name("DiscoveryService")
        .method(
            method(
                "stream_dependencies",
                "StreamDependencies",
                "DependencyRequest",
                "DependencyResponse",
            )
            .build(),
        )
        .method(subscription("stream_svc_configs", "StreamSvcConfigs", "ConfigResponse"))
        .method(subscription("stream_svc_endpoints", "StreamSvcEndpoints", "EndpointResponse"))
        .build();
    Builder::new().build_client(false).compile(&[service]);
}
