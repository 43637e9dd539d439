//! Adds an error code, cause and next step to errors raised by tonic, such as malformed messages and unknown methods.

use http::Response;
use squall_types::codes;
use tonic::body::Body;
use tonic::{Code, Status};

use crate::api::fault::Fault;

/// Adds details to an error response that has none.
pub(super) fn add(path: &str, mut response: Response<Body>) -> Response<Body> {
    let status = Status::from_header_map(response.headers());
    let Some(status) = status.filter(|it| it.code() != Code::Ok && it.details().is_empty()) else { return response };
    // Keep the other headers, which list the accepted encodings.
    let added = Status::from(fault(path, &status)).add_header(response.headers_mut());
    added.map_or_else(Status::into_http, |()| response)
}

fn fault(path: &str, status: &Status) -> Fault {
    // Only the router's response to an unknown method has no message.
    if status.code() == Code::Unimplemented && status.message().is_empty() {
        let next_step =
            "look up the methods in proto/squall/v1/ or by gRPC reflection; the client may be newer than this master";
        return Fault::new(Code::Unimplemented, codes::NO_SUCH_CALL, format!("unknown method {path}"), next_step);
    }
    let grpc = if status.code() == Code::Internal { Code::InvalidArgument } else { status.code() };
    let cause = format!("message: {}", status.message());
    Fault::new(
        grpc,
        codes::BAD_REQUEST,
        cause,
        "fix the request and send it uncompressed; the proto files document each method",
    )
}
