# Model-written translation of ../en/overview.ftl.


## Verdict

overview-sealed = 集群已封存
overview-sealed-text = 节点解封之前，无法使用密钥和凭据，也无法进行任何变更。
overview-down = 服务已中断
overview-down-text = 所有数据节点均已封存、磁盘未确认、不可达或无法写入审计日志。
overview-no-writes = 无法写入
overview-no-writes-text = 集群没有主节点或未形成多数派，密钥仅在宽限期内可用。
overview-zone-down = 可用区 { $zone } 无法提供服务
overview-zone-down-text = 其余节点仍可提供密钥服务并接受写入。
overview-ready = 可承受单个可用区故障
overview-ready-text = 故障时密钥仍然可用，写入不会停止，已确认的写入不会丢失。
overview-at-risk = 单个可用区故障将导致服务中断
overview-at-risk-text = 各种故障的影响见下表。

## Cluster

overview-replication = 复制状态
REPLICATION_SYNC = 已同步
REPLICATION_DEGRADED = 已降级
REPLICATION_RECOVERING = 恢复中
overview-no-leader = 无主节点
overview-no-leader-sealed = 封存期间无主节点
overview-node = 节点 { $id }
overview-node-in = 节点 { $id }（可用区 { $zone }）
overview-zone = 可用区 { $zone }
overview-nodes-up = 在线节点
overview-nodes-sealed = { $count } / { $total }，其中 { $sealed } 个已封存
overview-backup = 备份
overview-backup-none = 未配置
overview-backup-paused = 已暂停
overview-backup-snapshots = 定时快照
overview-backup-waiting = 等待快照
overview-backup-continuous = 持续备份，延迟 { $lag }
overview-version = 集群版本
overview-timing = 超时配置
overview-instance-limit = 单实例管控限流
overview-caller-limit = 单调用方管控限流
overview-rates = 写 { $writes }/s，读 { $reads }/s
overview-leader = 主节点
overview-follower = 从节点
overview-learner = 只读节点
overview-witness = 见证节点
overview-data-node = 数据节点
overview-node-up = 正常
overview-node-sealed = 已封存
overview-node-unconfirmed = 磁盘未确认
overview-node-unreachable = 不可达
overview-rate = 每秒密码运算次数
overview-all = 全部
overview-failed = 失败
overview-latency = 延迟（毫秒）
overview-median = 中位数

## Losses

loss-title = 此刻发生故障的影响
loss-what = 故障范围
loss-writes = 写入
loss-data = 数据
loss-any-node = 任意一个节点
loss-zone-and-witness = 可用区 { $zone } 和见证节点
loss-grace = 宽限期内可用
loss-usable = 可用
loss-unusable = 不可用
loss-continue = 继续
loss-stop = 停止
loss-safe = 安全
loss-at-risk = 有风险

## Findings

findings-warnings = 待处理事项
findings-notes = 部署提示
findings-none = 没有需要处理的事项。
findings-no-backup = 所有节点的磁盘都损坏时，密钥将随之丢失。如果您没有自行保存快照，请配置备份。
findings-unusable = { $name } 的所有密钥均无法使用。
findings-unseal = 解封
findings-schedule = 配置备份
findings-backups = 查看备份
findings-delivery = 查看投递
findings-trust = 查看根密钥
findings-open = 查看 { $name }
help = 处理手册
help-example = 示例
help-source = 摘自此版本的 `docs/{ $path }`，仅提供英文版。

## The title of each code of `twinkeep doctor`

FINDING_ALL_SEALED = 所有数据节点均已封存
FINDING_AUDIT_BACKLOG_FULL = 审计日志投递积压已满
FINDING_AUDIT_DELIVERY_BEHIND = 审计日志投递延迟
FINDING_AUDIT_GAP = 审计记录丢失
FINDING_AUDIT_OUT = 审计日志无法写入
FINDING_AUDIT_UNLIMITED = 审计日志未限制大小
FINDING_AUTO_UNSEAL_FAILED = 自动解封失败
FINDING_BACKUP_FAILING = 备份失败
FINDING_BACKUP_GAP = 持续备份存在缺口
FINDING_BACKUP_LAGGING = 持续备份延迟
FINDING_BACKUP_OVERDUE = 备份已逾期
FINDING_BACKUP_PAUSED = 备份已暂停
FINDING_BACKUP_SCHEDULED = 已配置定时备份
FINDING_BACKUP_SHARED = 集群的另一个副本写入了此备份
FINDING_BACKUP_UNSCHEDULED = 尚未配置备份
FINDING_BUNDLE_NO_SLACK = 恢复需要所有密钥保管人参与
FINDING_CERTIFICATE_ENDS = 证书需要续期
FINDING_CREDENTIAL_EXPIRES = 凭证即将到期
FINDING_AGENT_CREDENTIAL_EXPIRES = Agent 使用的凭证即将到期
FINDING_JWKS_OUTDATED = JWT 签发方的已存公钥可能已过时
FINDING_TOKEN_RECORDS_HIGH = 已续期或已吊销的令牌过多
FINDING_CLOCKS_APART = 节点时钟不一致
FINDING_CLUSTER_CLOCK_AHEAD = 集群时间超前
FINDING_CONFIG_DIFFERS = 节点配置不一致
FINDING_DEAD_VOTER = 有节点不可达
FINDING_DEGRADED = 新写入仅存储在一个可用区
FINDING_DELETIONS_HELD = 密钥删除已暂停
FINDING_ERASURE_DELAYED = 数据擦除正在等待节点追上复制进度
FINDING_DEPENDENCY_DOWN = 无法使用依赖的服务器或存储桶
FINDING_DEPENDENCY_NOT_ALLOWED = 允许列表缺少正在使用的服务器
FINDING_DEPENDENCY_UNCHECKED = 依赖项状态未知
FINDING_DISK_FILLS = 磁盘即将写满
FINDING_KEPT_SERVING = 运维人员让节点在没有法定多数时继续服务
FINDING_DISK_UNCONFIRMED = 节点磁盘未经确认
FINDING_EXTERNAL_DISCONNECTED = XKS 代理已断开连接
FINDING_EXTERNAL_PROXY_DOWN = XKS 代理异常
FINDING_FEW_OPERATORS = 恢复仅依赖一位密钥保管人
FINDING_HSM_DISCONNECTED = 密码机已断开连接
FINDING_HSM_DOWN = 密码机不可达
FINDING_HSM_KEYS_MISSING = HSM 中缺少密钥
FINDING_INSTANCE_EXPIRED = 实例已到期
FINDING_INSTANCE_EXPIRES = 实例即将到期
FINDING_JOB_PANICKED = 后台任务发生崩溃
FINDING_JOB_STALLED = 后台任务已停滞
FINDING_KEY_HELD_BY_SECRETS = 密钥仍被凭据使用，无法删除
FINDING_LINK_BROKEN = 节点间链路故障
FINDING_LONE_VOTER = 可用区只有一个数据节点
FINDING_KEY_POLICY_WARNINGS = AWS 密钥策略存在警告
FINDING_MIGRATION_REQUIRED = 集群需要迁移
FINDING_NO_DEFAULT_INSTANCE = 部分调用方没有默认实例
FINDING_NO_LEADER = 集群没有主节点
FINDING_NO_MAJORITY = 在线节点不足以形成多数派
FINDING_NO_SLACK = 再有一个节点故障将无法写入
FINDING_NODE_BEHIND = 节点复制落后
FINDING_NODE_DEAF = 节点不响应调用方
FINDING_NODE_SEALED = 有节点已封存
FINDING_NODE_SILENT = 只读节点不可达
FINDING_NODE_SLOW = 节点过慢或磁盘无响应
FINDING_NODE_UNKNOWN = 节点状态未知
FINDING_ONE_COPY = 数据只有一个副本
FINDING_PAUSES_UNKNOWN = 暂停虚拟机可能使撤销延迟生效
FINDING_PREFERRED_NOT_LEADING = 主节点不在首选可用区
FINDING_QUOTA_HIGH = 配额即将用尽
FINDING_RECOVERING = 可用区正在同步数据
FINDING_ROOT_CEREMONY_STAGED = 新的根密钥等待确认
FINDING_ROOT_KEY_OLD = 根密钥需要轮转
FINDING_ROOT_REWRAP_STALLED = 重新加密已停滞
FINDING_ROOT_REWRAPPING = 正在重新加密记录
FINDING_ROTATION_FAILING = 凭据轮转失败
FINDING_ROTATION_LOGIN = 数据库登录检查失败
FINDING_ROTATION_OVERDUE = 凭据轮转已逾期
FINDING_ROTATION_PAUSED = 凭据轮转已暂停
FINDING_SECRET_KEY_EXPIRES = 凭据所用的密钥材料即将过期
FINDING_SLOW_DISK = 磁盘过慢
FINDING_SLOW_LINK = 节点间网络过慢
FINDING_STATE_OLD = 有节点与主节点失去联系
FINDING_SURVIVOR_NO_SLACK = 可用区故障后，写入需要其余所有节点
FINDING_TAKES_NO_PART = 重启的节点正在等待其他节点
FINDING_TIMING_RESTART = 节点需要重启
FINDING_TWO_PLACES = 集群没有见证节点
FINDING_VERSION_BEHIND = 可以提升集群版本
FINDING_VERSIONS_DIFFER = 节点的软件版本不一致
FINDING_WIDE_AREA_TIMING = 广域网超时配置会延长故障切换时间
FINDING_ZONE_DRAINED = 可用区已排空
FINDING_ZONE_NEEDED = 集群依赖单个可用区
FINDING_ZONE_DOWN = 可用区不可达
FINDING_ONE_NODE = 集群只有一个节点
FINDING_ONE_ZONE = 集群位于单个可用区
FINDING_OPERATOR_KEYS_ON_HOST = 密钥保管人的密钥仍在节点主机上
FINDING_BACKUP_ON_HOST = 唯一的备份位于节点主机上
findings-original = 详细信息（英文）

## Small clusters

overview-single-zone = 单可用区
overview-one-node = 节点停机期间服务将中断；磁盘丢失后只能从备份恢复。
overview-one-zone = 该可用区故障时，服务将中断。
overview-grow = 如需扩容，请在集群文件中添加节点，然后再次运行 `twinkeep cluster bootstrap`。

## Checklist

start-title = 快速开始
start-backup = 1. 设置定时备份。如果没有备份，节点磁盘丢失将导致所有密钥丢失。
start-backup-done = 1. 已完成：已设置备份计划。
start-instance = 2. 创建实例，用于存放密钥和凭据。
start-enable = 2. 启用或连接实例，使其提供服务。
start-instance-done = 2. 已完成：实例 `{ $name }` 已启用。
start-application = 3. 接入应用：为其创建密钥和身份凭证，并发起首次调用。

## Home pages of other roles

home-unsealed = 当前无需提交密钥分片
home-unsealed-text = 所有有响应的节点均已解封。有节点封存时，此处将显示解封表单。
home-ask-holders = 请联系分片持有人解封集群。页面会自动更新。
usable-keys = 您可以使用的密钥
usable-secrets = 您可以读取的凭据
home-nothing = 您已登录，但没有任何角色或权限策略允许您浏览密钥或凭据。

## What each finding means and needs. English pages show the text of `twinkeep doctor` instead.

REMEDY_ALL_SEALED = 请分片持有人提交密钥分片，解封各数据节点。
REMEDY_AUDIT_BACKLOG_FULL = 待投递的记录已达上限，密钥调用可能被拒绝，或记录被丢弃。请恢复对存储桶的访问。
REMEDY_AUDIT_DELIVERY_BEHIND = 投递失败或延迟超过 15 分钟。请检查存储桶、其访问凭证和网络。
REMEDY_AUDIT_GAP = 审计日志的分段被删除或截断。请查明原因，并核对已投递的记录。
REMEDY_AUDIT_OUT = 节点无法写入审计日志。请检查其磁盘和剩余空间。
REMEDY_AUDIT_UNLIMITED = 审计日志可能占满磁盘。请设置保留上限。
REMEDY_AUTO_UNSEAL_FAILED = 节点现在或下次重启后无法自行解封。请检查其解封配置。
REMEDY_BACKUP_FAILING = 快照上传或删除失败。请检查存储桶、其访问凭证和网络。
REMEDY_BACKUP_GAP = 无法恢复到缺口内的时间点，但之后的快照包含这些变更。
REMEDY_BACKUP_LAGGING = 最近的变更尚未上传。请检查存储桶和网络。
REMEDY_BACKUP_ON_HOST = 主机丢失时，备份也会丢失。请改用存储桶或其他主机上的目录。
REMEDY_BACKUP_OVERDUE = 最新的快照已过旧。请在备份页面查看最近的错误。
REMEDY_BACKUP_PAUSED = 恢复操作暂停了备份计划。如果这不是演练，请重新保存计划。
REMEDY_BACKUP_SCHEDULED = 可在备份页面查看最近一次快照。
REMEDY_BACKUP_SHARED = 恢复时只能保留其中一方的写入。请停止不再保留的集群，并为保留的集群设置新的备份位置。
REMEDY_BUNDLE_NO_SLACK = 任何一位密钥保管人的密钥丢失，都将导致备份无法恢复。请增加密钥保管人。
REMEDY_CERTIFICATE_ENDS = 有证书即将到期或已到期。请续期详细信息中列出的证书。
REMEDY_CREDENTIAL_EXPIRES = 有凭证即将到期，且没有后继凭证。请续期或更换详细信息中列出的凭证；不再使用的请吊销。
REMEDY_AGENT_CREDENTIAL_EXPIRES = 请在 Agent 所在主机上更换详细信息中列出的令牌或证书。
REMEDY_JWKS_OUTDATED = 已存公钥无法验证一个未过期的 JWT。请改用自动发现，或重新上传签发方当前的公钥。
REMEDY_TOKEN_RECORDS_HIGH = 令牌记录即将达到上限。请缩短登录角色的令牌有效期，或让客户端复用令牌。
REMEDY_CLOCKS_APART = 节点间的时钟偏差超过 1 秒。请检查 NTP。
REMEDY_CLUSTER_CLOCK_AHEAD = 集群时间超前于节点时钟。请先校准节点时钟，再按手册重设集群时间。
REMEDY_CONFIG_DIFFERS = 故障切换后的行为可能不同。请统一各数据节点的配置。
REMEDY_DEAD_VOTER = 请检查这些节点的进程、主机和网络。如果节点已永久丢失，请将其替换。
REMEDY_DEGRADED = 在另一可用区恢复之前，再丢失当前可用区将丢失新的写入。请恢复故障节点。
REMEDY_DELETIONS_HELD = 到期的删除正在等待确认。请核对集群时间和待删除的内容后再确认。
REMEDY_DEPENDENCY_DOWN = 请检查该节点到此地址的网络、DNS 和证书。
REMEDY_DEPENDENCY_NOT_ALLOWED = 请在集群文件的 outbound 配置中添加该地址。
REMEDY_DEPENDENCY_UNCHECKED = 请一分钟后再查看。MariaDB 服务器不会被重复检查。
REMEDY_DISK_FILLS = 剩余空间不足 10%。请扩容磁盘或清理空间。
REMEDY_KEPT_SERVING = 如果其他投票节点仍在运行，该节点会错过撤销。请恢复法定多数，或在到期前再次运行 `twinkeep recover keep-serving`。
REMEDY_DISK_UNCONFIRMED = 重启的节点在其他节点确认其磁盘之前不使用密钥。请启动其他节点。
REMEDY_EXTERNAL_PROXY_DOWN = 节点已停用该代理地址。请检查代理、密钥管理器和网络。
REMEDY_FEW_OPERATORS = 该密钥保管人的密钥丢失后，备份将无法恢复。请增加密钥保管人。
REMEDY_HSM_DISCONNECTED = 实例的密钥均无法使用。请打开实例并重新连接。
REMEDY_HSM_DOWN = 请检查密码机及网络。实例页面列出了每个节点的连接状态。
REMEDY_HSM_KEYS_MISSING = 请从 HSM 的备份中恢复这些密钥。
REMEDY_INSTANCE_EXPIRED = 实例已停止服务，密钥仍然保留。请打开实例并续费。
REMEDY_INSTANCE_EXPIRES = 实例将在 30 天内到期并停止服务。请打开实例并续费。
REMEDY_JOB_PANICKED = 节点已重启该任务。请查看节点日志并报告问题。
REMEDY_JOB_STALLED = 周期任务已有 15 分钟未运行。请查看节点日志。
REMEDY_KEY_HELD_BY_SECRETS = 仍有凭据使用该密钥。请删除这些凭据，或取消删除并为其更换密钥。
REMEDY_LINK_BROKEN = 请检查这些主机之间对等端口的防火墙规则、丢包和 MTU。
REMEDY_LONE_VOTER = 该节点故障即相当于整个可用区故障。可在该可用区增加节点。
REMEDY_KEY_POLICY_WARNINGS = 请在该密钥的页面查看策略的全部警告，然后修改并重新设置策略。
REMEDY_MIGRATION_REQUIRED = 请将所有节点升级到当前版本，然后在其中一个节点上运行 `twinkeep cluster raise-version --socket`。
REMEDY_NO_DEFAULT_INSTANCE = 请为这些调用方设置默认实例，以便解析不带实例的名称。
REMEDY_NO_LEADER = 当前无法写入。请检查节点是否已解封，以及节点间的网络。
REMEDY_NO_MAJORITY = 当前无法写入。请先恢复故障节点；如果节点已永久丢失，请按手册恢复集群。
REMEDY_NO_SLACK = 请先恢复故障节点，再进行维护。
REMEDY_NODE_BEHIND = 节点的数据落后。请检查其磁盘和网络。
REMEDY_NODE_DEAF = 请检查节点的客户端端口、防火墙和服务端证书。
REMEDY_NODE_SEALED = 这些节点不提供密钥服务。请提交密钥分片将其解封。
REMEDY_NODE_SILENT = 请启动该节点；如果不再需要，请将其移除。
REMEDY_NODE_SLOW = 请检查该节点的磁盘、CPU 和网络。如果多数磁盘持续过慢，可运行 `twinkeep cluster set-timing wide-area` 延长选举时限。
REMEDY_NODE_UNKNOWN = 请检查该节点的进程和网络。
REMEDY_ONE_COPY = 磁盘丢失后只能从备份恢复。请增加数据节点。
REMEDY_OPERATOR_KEYS_ON_HOST = 恢复备份需要这些密钥。请将其转移到其他安全位置，再从主机上删除。
REMEDY_PAUSES_UNKNOWN = 虚拟机从暂停中恢复后，可能短暂地使用旧状态。请避免暂停节点的虚拟机。
REMEDY_PREFERRED_NOT_LEADING = 如果持续如此，请检查首选可用区的节点。
REMEDY_QUOTA_HIGH = 配额用尽后，请求将被拒绝。请打开实例并调整配额。
REMEDY_RECOVERING = 请等待同步完成，再进行维护。
REMEDY_ROOT_CEREMONY_STAGED = 请新的分片持有人和密钥保管人运行 `twinkeep operator confirm`。
REMEDY_ROOT_KEY_OLD = 根密钥已使用一年以上。请运行 `twinkeep cluster rotate-root`。
REMEDY_ROOT_REWRAP_STALLED = 旧密钥因此无法停用。主节点的日志列出了失败的记录。
REMEDY_ROOT_REWRAPPING = 这是根密钥轮转后的正常步骤，无需操作。
REMEDY_ROTATION_FAILING = 请在凭据页面查看错误，并检查数据库连接和账号。
REMEDY_ROTATION_LOGIN = 无法使用凭据的当前值登录数据库。请检查数据库和账号。
REMEDY_ROTATION_OVERDUE = 轮转已等待两小时以上。请检查集群状态和数据库连接。
REMEDY_ROTATION_PAUSED = 恢复操作暂停了轮转。如果这不是演练，请按手册恢复轮转。
REMEDY_SECRET_KEY_EXPIRES = 密钥材料到期后，凭据将无法读取。请重新导入材料，或为凭据更换密钥。
REMEDY_SLOW_DISK = 日志同步过慢，写入会因此变慢。请使用更快或独立的磁盘。
REMEDY_SLOW_LINK = 往返时延超过当前超时配置的上限。请检查网络，或改用广域超时配置。
REMEDY_STATE_OLD = 这些节点只能在宽限期内使用密钥。请检查其与主节点之间的网络。
REMEDY_SURVIVOR_NO_SLACK = 一个可用区故障期间，请勿重启其余节点。
REMEDY_TAKES_NO_PART = 该节点联系到其他节点后才会参与投票。请启动其他节点。
REMEDY_TIMING_RESTART = 超时配置已更改。请逐个重启这些节点。
REMEDY_TWO_PLACES = 请在第三个站点添加见证节点，使任一可用区故障时仍可写入。
REMEDY_VERSION_BEHIND = 确认无需回滚后，请运行 `twinkeep cluster raise-version`。
REMEDY_VERSIONS_DIFFER = 请完成其余节点的升级。
REMEDY_WIDE_AREA_TIMING = 如果节点之间距离较近，可改用默认超时配置。
REMEDY_ZONE_DOWN = 请检查该可用区的电力、网络和节点。在其恢复之前，请勿重启其余节点。
REMEDY_ZONE_DRAINED = 维护结束后，请取消该可用区的排空。
REMEDY_ZONE_NEEDED = 该可用区故障将导致无法写入。请恢复或增加其他可用区的节点。
