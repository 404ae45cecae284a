//! Ties a long response to the credentials that asked for it.

use http::Response;

use super::api_service::ApiService;
use super::response_body::ResponseBody;
use crate::gateway::Principal;

impl ApiService {
    /// Cuts a download off when its credentials are revoked. The client notices that the content is incomplete.
    pub(super) fn until_revoked(
        &self,
        response: Response<ResponseBody>,
        by: &Principal,
    ) -> Response<ResponseBody> {
        let Some(consensus) = self.gateway.as_ref().map(|it| it.consensus().clone()) else {
            return response;
        };
        let credential = quorate_services::access::Credential::of(
            &consensus.state(),
            &by.arn,
            &by.access_key_id,
            &by.context,
        );
        let revoked = crate::security::revocation::until_revoked(consensus, credential);
        response.map(|body| ResponseBody::Until(Box::new(body), Box::pin(revoked)))
    }
}
