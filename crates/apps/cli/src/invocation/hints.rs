//! Error hints that depend on the command line.

use twinkeep_client::Error;
use twinkeep_client::v1::ErrorReason;

use super::Invocation;

const NODES_DOWN: &str = "check the endpoints with `twinkeep context show`, and the nodes' logs \
                          on their hosts. Start a stopped node with `systemctl start twinkeepd`, \
                          its container, or your `twinkeep setup` command; start a development \
                          cluster with `twinkeep dev up`";

impl Invocation {
    /// Returns a hint for a failed call.
    pub(crate) fn hint(&self, error: &Error) -> Option<String> {
        match error {
            Error::NotFound(_) => self.not_found(),
            _ if error.reason() == Some(ErrorReason::ReplaceRequired) => Some(self.replacing()),
            Error::Invalid(_) if self.path == ["approval", "approve"] => {
                Some("--name must be the approver whose key is in --key".to_owned())
            }
            Error::Denied(_) if self.path == ["approval", "reject"] => {
                Some("`twinkeep approval show` names the requester and the approvers".to_owned())
            }
            // The service has no separate reason for this error.
            Error::Invalid(message) if message.starts_with("instance_id is missing") => {
                let name = self.context.name()?;
                Some(format!(
                    "choose one from `twinkeep instance list`, and make it the default with \
                     `twinkeep{} context set {name} --instance INSTANCE`",
                    self.context.config_option()
                ))
            }
            // The general hint recommends these commands.
            Error::Unavailable { .. } | Error::DeadlineExceeded { .. }
                if matches!(&*self.path.join(" "), "status" | "cluster status" | "doctor") =>
            {
                Some(NODES_DOWN.to_owned())
            }
            _ => None,
        }
    }

    /// Shows how to keep what a command would remove, and how to remove it.
    fn replacing(&self) -> String {
        let command = self.path.join(" ");
        let keep = match &*command {
            "access put-policy" => "to keep it, edit the output of `twinkeep access get-policy`; ",
            "access login-role put" => "to change single settings, use `login-role update`; ",
            "access put-jwt-issuer" => "`twinkeep access list-jwt-issuers` shows the settings; ",
            // These keep the settings that were omitted.
            _ if command.ends_with("connect") || command == "backup schedule set" => {
                return format!("if you mean that, run `twinkeep {command} … --replace`");
            }
            _ => "",
        };
        format!("{keep}to store only what you gave, run `twinkeep {command} … --replace`")
    }

    /// Names the commands that list the kinds of resource on the command line.
    fn not_found(&self) -> Option<String> {
        let has = |name| self.values(name).next().is_some();
        let is_in = |group: &str| self.path.iter().any(|name| name == group);
        let has_version = self.has("stage") || self.has("version_id") || self.has("version_ids");
        let lists = [
            ("secret list", is_in("secret") && has("NAME") || self.has("secret_name")),
            ("secret versions NAME", is_in("secret") && has_version),
            ("database list", is_in("database") && has("NAME") || self.has("connection")),
            ("key list", has("KEY") || is_in("decrypt") || is_in("rewrap")),
            ("key versions KEY", self.has("key_version")),
            ("alias list", is_in("alias") && has("ALIAS")),
            ("instance list", has("INSTANCE")),
            ("network vpc list", has("VPC")),
            ("network vswitch list", has("VSWITCH")),
            (
                "network endpoint-service list",
                is_in("endpoint-service") || self.has("endpoint_service"),
            ),
            ("cluster members", has("NODE") || has("NODES")),
        ];
        let lists = lists.iter().filter(|(_, applies)| *applies);
        let lists: Vec<_> = lists.map(|(command, _)| format!("`twinkeep {command}`")).collect();
        let parts = [
            (!lists.is_empty()).then(|| format!("see {}", lists.join(" or "))),
            self.default_instance().map(|name| format!("the context's default instance is {name}")),
        ];
        parts.into_iter().flatten().reduce(|first, second| format!("{first}; {second}"))
    }
}
