# Model-written translation of ../en/networks.ftl.

networks-summary = 这些记录决定可以从哪些网络使用实例，不会改动实际的网络。
networks-vpcs = 专有网络
networks-vpc = 专有网络
networks-vswitches = 交换机
networks-vswitch = 交换机
networks-cidrs = 网段
networks-cidr = 网段
networks-instances = 实例数
networks-free = 可用 IP 数
networks-services = 终端节点服务
networks-service = 服务
networks-noun-service = 终端节点服务
networks-endpoints = 服务地址
networks-allowed = 服务白名单
networks-connected = 已连接
networks-no-services = 暂无终端节点服务
networks-no-services-next = 创建后，两个可用区都可以通过私网访问外部密钥管理器的代理。

## Forms

networks-unchanged = 没有任何变更。
networks-delete-summary = 只能删除未被使用的记录。
networks-vpc-create = 创建专有网络
networks-vpc-created = 专有网络已创建。
networks-vpc-edit = 编辑专有网络
networks-vpc-edit-summary = 从 `{ $name }` 移除网段后，该网段内的调用方将无法访问其中的实例。
networks-vpc-save = 保存专有网络
networks-vpc-saved = 专有网络已保存。
networks-vpc-delete = 删除专有网络
networks-vpc-deleted = 专有网络已删除。
networks-cidrs-hint = 每行一个网段，例如 `10.80.0.0/16`，最多 32 个。专有网络之间不能重叠。
networks-cidr-hint = 必须位于专有网络的某个网段之内。
networks-vswitch-create = 创建交换机
networks-vswitch-created = 交换机已创建。
networks-vswitch-delete = 删除交换机
networks-vswitch-deleted = 交换机已删除。
networks-service-create = 创建终端节点服务
networks-service-summary = 外部密钥管理器的代理，在每个可用区各有一个私网地址。
networks-service-created = 终端节点服务已创建。
networks-service-edit = 编辑终端节点服务
networks-service-save = 保存终端节点服务
networks-service-saved = 终端节点服务已保存。
networks-service-delete = 删除终端节点服务
networks-service-deleted = 终端节点服务已删除。
networks-allowed-hint = 允许连接的外部密钥管理实例。
networks-allowed-none = 暂无外部密钥管理实例，可以稍后再添加。
networks-accepts = 自动接受连接
networks-zone1 = 第一可用区
networks-zone2 = 第二可用区
networks-endpoint1 = 第一服务地址
networks-endpoint2 = 第二服务地址
networks-endpoint-hint = 格式为 `HOST` 或 `HOST:PORT`
networks-vpc-add-summary = 保存后，`{ $range }` 将加入 `{ $name }`，并对关联此专有网络的所有实例生效。如果应用还有其他地址，请扩大网段。
