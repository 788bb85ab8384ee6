# Model-written translation of ../en/sign-in.ftl.

sign-in-title = 登录 Twinkeep
sign-in-submit = 登录
sign-in-continue = 进入控制台
sign-in-link = 登录链接
sign-in-link-hint = 运行 `twinkeep console link`，然后打开链接或将其粘贴到此处。每个链接只能使用一次。
sign-in-link-used = 该链接已被使用或已过期。请运行 `twinkeep console link` 获取新链接；如果是通过 `make run` 启动的，请运行 `make console`。
sign-in-token = 令牌
sign-in-token-hint = 您的令牌或 JWT。管理员可在访问控制页面或通过 `twinkeep access create-token` 创建令牌。
sign-in-token-malformed = 请只粘贴令牌，不要包含空格或换行。
sign-in-token-long = 令牌超过 16 KiB 的上限。
sign-in-too-many = 尝试次数过多，请等待一分钟。
sign-in-sessions-full = 控制台已有 { $count } 个会话，请稍后重试。
sign-in-no-configuration = 控制台无法加载配置，原因请查看其日志。
sign-in-no-quorum = 节点之间无法通信，因此暂时无法登录。请启动其他节点。`twinkeep unseal` 仍可使用。
sign-in-failed = 节点无法验证令牌（`{ $code }`），原因请查看控制台日志。
sign-in-no-node = 没有节点接受连接。请检查节点是否在运行。
sign-in-no-node-or-trust = 没有节点接受连接。请检查节点是否在运行，以及其 `api.trusted-proxies` 是否包含本控制台。

## Single sign-on

sign-in-sso = 使用单点登录
sign-in-wrong-state = 本次登录已过期或由别处发起，请重新登录。
sign-in-wrong-claim = 身份提供商的 ID 令牌不属于本次登录：`{ $claim }` 声明不匹配。
sign-in-provider-refused = 身份提供商拒绝了登录（`{ $code }`）。请重试或联系其管理员。
sign-in-provider-explained = 身份提供商拒绝了登录（`{ $code }`）：{ $description }
sign-in-provider-failed = 无法使用身份提供商，原因请查看控制台日志。您仍可使用令牌登录。

## Refused requests

sign-in-session-ended = 会话已结束。请在另一个标签页重新登录，然后再次提交此表单。
sign-in-old-form = 此表单来自之前的会话，请检查后再次提交。
sign-in-wrong-host = 请通过 { $url } 打开控制台
sign-in-other-site = 该请求来自其他站点。
sign-in-method = 请使用 GET 或 POST。
sign-in-form-large = 表单超过 { $kib } KiB，请缩短最长的字段。
sign-in-form-slow = 表单传输过慢，请重试。
