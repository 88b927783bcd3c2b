//! The routes of version 1, for older SDKs. The sessions are the same; answers also have the fields of version 1.

use axum::response::Response;

use crate::call::Call;
use crate::error::ApiError;
use crate::etag::Format;
use crate::routes::forms::View;
use crate::routes::reads;
use crate::routes::sessions::{self, Creation};

pub(super) async fn create(mut call: Call) -> Result<Response, ApiError> {
    sessions::create_as(&mut call, Creation::V1).await
}

pub(super) async fn read(call: Call) -> Result<Response, ApiError> {
    reads::read_as(&call, View::Tagged(Format::V1)).await
}
