//! GetSecretValue.

use bytes::Bytes;
use http::StatusCode;
use prost::Message as _;
use twinkeep_proto::v1;
use zeroize::Zeroize as _;

use super::{Call, Outcome};
use crate::alibaba::arn::secret_reference;
use crate::alibaba::instance::error::{Code, Error};
use crate::alibaba::instance::messages;
use crate::alibaba::instance::protocol::respond;
use crate::alibaba::secret;
use crate::alibaba::timestamp::time;

impl Call<'_> {
    pub(super) async fn secret_value(&self, body: Bytes) -> Outcome {
        let request = messages::GetSecretValueRequest::decode(body)?;
        let stage = request.version_stage;
        let (instance_id, name) = secret_reference(&request.secret_name);
        let rpc = v1::GetSecretValueRequest {
            name,
            instance_id,
            stage: if request.version_id.is_empty() { stage.clone() } else { String::new() },
            version_id: request.version_id,
            ..Default::default()
        };
        let (id, done) = self.rpc(rpc).await.map_err(|error| match error.code {
            Code::KeyNotFound => Error { code: Code::SecretNotFound, ..error },
            _ => error,
        })?;
        let (data_type, secret_data) = secret::secret_data(&done);
        let version = done.version.unwrap_or_default();
        if !stage.is_empty() && !version.stages.contains(&stage) {
            let problem = "VersionId and VersionStage name different versions; give one of them";
            return Err(Code::InvalidParameter.because(problem).of_request(id));
        }
        let rotation = done.rotation.as_ref();
        let mut message = messages::GetSecretValueResponse {
            secret_name: done.name,
            secret_type: secret::secret_type(rotation).to_owned(),
            secret_data,
            secret_data_type: data_type.to_owned(),
            version_stages: version.stages,
            version_id: version.version_id,
            create_time: time(version.created_unix_ms),
            request_id: id.to_string(),
            automatic_rotation: secret::automatic_rotation(rotation).to_owned(),
            ..Default::default()
        };
        if let Some(rotation) = rotation {
            message.last_rotation_date = time(rotation.last_rotation_unix_ms);
            message.next_rotation_date = time(rotation.next_rotation_unix_ms);
            message.rotation_interval = secret::rotation_interval(rotation);
            if request.fetch_extended_config {
                message.extended_config = secret::extended_config(rotation, &done.custom_metadata);
            }
        }
        let response = respond(StatusCode::OK, &message);
        message.secret_data.zeroize();
        Ok(response)
    }
}
