# Model-written translation of ../en/overview.ftl.

overview-health = 集群健康状态
overview-your-access = 我的权限

## Verdict

overview-sealed = 集群已封存
overview-sealed-text = 节点解封之前，无法使用密钥和凭据，也无法进行任何变更。
overview-down = 服务已中断
overview-down-text = 所有数据节点均已封存、磁盘未确认或不可达。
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
FINDING_BACKUP_UNSCHEDULED = 尚未配置备份
FINDING_BUNDLE_NO_SLACK = 恢复需要所有密钥保管人参与
FINDING_CERTIFICATE_ENDS = 证书需要续期
FINDING_CLOCKS_APART = 节点时钟不一致
FINDING_CLUSTER_CLOCK_AHEAD = 集群时间超前
FINDING_CONFIG_DIFFERS = 节点配置不一致
FINDING_DEAD_VOTER = 有节点不可达
FINDING_DEGRADED = 新写入仅存储在一个可用区
FINDING_DELETIONS_HELD = 密钥删除已暂停
FINDING_DISK_FILLS = 磁盘即将写满
FINDING_DISK_UNCONFIRMED = 节点磁盘未经确认
FINDING_EXTERNAL_DISCONNECTED = XKS 代理已断开连接
FINDING_EXTERNAL_PROXY_DOWN = XKS 代理异常
FINDING_FEW_OPERATORS = 恢复仅依赖一位密钥保管人
FINDING_HSM_DISCONNECTED = 密码机已断开连接
FINDING_HSM_DOWN = 密码机不可达
FINDING_INSTANCE_EXPIRED = 实例已到期
FINDING_INSTANCE_EXPIRES = 实例即将到期
FINDING_JOB_PANICKED = 后台任务发生崩溃
FINDING_JOB_STALLED = 后台任务已停滞
FINDING_KEY_HELD_BY_SECRETS = 密钥仍被凭据使用，无法删除
FINDING_LONE_VOTER = 可用区只有一个数据节点
FINDING_ACCESS_CHANGES = 提升集群版本会改变部分调用方的权限
FINDING_NO_DEFAULT_INSTANCE = 部分调用方没有默认实例
FINDING_NO_LEADER = 集群没有主节点
FINDING_NO_MAJORITY = 在线节点不足以形成多数派
FINDING_NO_MODES = 写入可能仅存储在一个可用区
FINDING_NO_SLACK = 再有一个节点故障将无法写入
FINDING_NODE_BEHIND = 节点复制落后
FINDING_NODE_DEAF = 节点不响应调用方
FINDING_NODE_SEALED = 有节点已封存
FINDING_NODE_SILENT = 只读节点不可达
FINDING_NODE_UNKNOWN = 节点状态未知
FINDING_ONE_COPY = 数据只有一个副本
FINDING_PAUSES_UNKNOWN = 暂停虚拟机可能使撤销延迟生效
FINDING_PREFERRED_NOT_LEADING = 主节点不在首选可用区
FINDING_QUOTA_HIGH = 配额即将用尽
FINDING_RATE_LIMITS_UNSET = 尚未设置限流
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
