//! Complete results of the RPCs that return pages.

use twinkeep_proto::v1;

use crate::client::Client;
use crate::error::Error;

macro_rules! all_pages {
    ($($all:ident: $list:ident($request:ident) -> $field:ident: $entry:ident;)*) => {
        impl Client {$(
            #[doc = concat!(
                "Returns the entries of all pages of [`Self::",
                stringify!($list),
                "`]."
            )]
            ///
            /// # Errors
            /// Returns the [`Error`] of the first page that fails.
            pub async fn $all(&self, mut request: v1::$request) -> Result<Vec<v1::$entry>, Error> {
                let mut all = Vec::new();
                loop {
                    let page = self.$list(request.clone()).await?;
                    all.extend(page.$field);
                    if page.next_page_token.is_empty() {
                        return Ok(all);
                    }
                    request.page_token = page.next_page_token;
                }
            }
        )*}
    };
}

all_pages! {
    all_access_points: list_access_points(ListAccessPointsRequest) -> access_points: AccessPoint;
    all_access_point_policies:
        list_access_point_policies(ListAccessPointPoliciesRequest) -> policies: AccessPointPolicy;
    all_network_rules: list_network_rules(ListNetworkRulesRequest) -> network_rules: NetworkRule;
    all_client_keys: list_client_keys(ListClientKeysRequest) -> client_keys: ClientKey;
    all_approvals: list_approvals(ListApprovalsRequest) -> approvals: PendingApproval;
    all_credentials: list_credentials(ListCredentialsRequest) -> credentials: Credential;
    all_people: list_people(ListPeopleRequest) -> people: Person;
    all_usable_resources:
        list_usable_resources(ListUsableResourcesRequest) -> resources: UsableResource;
    all_offboardings: list_offboardings(ListOffboardingsRequest) -> offboardings: Offboarding;
    all_login_roles: list_login_roles(ListLoginRolesRequest) -> roles: LoginRole;
}
