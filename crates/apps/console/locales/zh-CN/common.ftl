# Model-written translation of ../en/common.ftl.

## Sections

overview = 概览
instances = 实例
keys = 密钥
secrets = 凭据
access = 访问控制
networks = 网络
audit = 审计
operations = 运维

## Words of many pages

actions = 操作
caller = 调用方
cancel = 取消
created = 创建时间
delete = 删除
description = 描述
details = 详情
disable = 禁用
edit = 编辑
enable = 启用
endpoint = 服务地址
expires = 到期时间
instance = 实例
key = 密钥
name = 名称
node = 节点
none = 无
off = 关闭
on = 开启
search = 搜索
secret = 凭据
status = 状态
tags = 标签
type = 类型
unknown = 未知
zone = 可用区
count-of = { $count } / { $total }
days = { $count } 天
hours = { $count } 小时
minutes = { $count } 分钟
seconds = { $count } 秒

## Frame

frame-skip = 跳到正文
frame-region = 地域
frame-context = 上下文
frame-sections = 栏目
frame-theme = 切换浅色或深色主题
frame-sign-out = 退出登录
frame-translation = 中文翻译由模型生成。节点返回的消息以英文显示。

## Script

script-copied = 已复制
script-concealed = 该值已重新隐藏。
script-file-size = 请选择 1 字节至 64 KiB 的文件。
script-unconfirmed = 控制台未响应。重试前请先确认变更是否已生效。
script-offline = 控制台无响应。
script-stale = 此页面的内容已过时。

## Blocks

copy = 复制
meter-no-limit = 不限
revealed-text = 文本
revealed-base64 = Base64（该值含有二进制数据或控制字符）
chart-no-calls = 无调用
chart-start = 10 分钟前
chart-middle = 5 分钟前
chart-now = 现在

## Forms

form-tags-hint = 每行一个“标签键=标签值”，最多 20 个，密钥最多 50 个。
form-confirm = 确认
form-confirm-hint = 请输入 `{ $name }` 以继续。
form-mismatch = 名称不匹配。
form-required = “{ $label }”为必填项。
form-positive = 请输入大于 0 的数字。
form-number = 请输入不超过 2147483647 的整数。
form-date = 请输入 1970 年之后的日期，例如 2030-01-31。
form-base64 = 内容不是 Base64 编码。请粘贴完整的值。
form-too-many = 请求的字段超过 { $count } 个。
form-repeated = 字段 { $name } 有多个值。请只发送一次。

## Errors and notices

problem-credential = 身份凭证无效
problem-denied = 没有权限
problem-not-found = 未找到
problem-unavailable = 集群不可用
problem-failed = 请求失败
problem-no-such = 该{ $what }不存在。
problem-no-page = 该页面不存在。
problem-maybe-applied = { $error }。变更可能已生效，重试前请先确认。
needs-policy = 需要 { $permission } 权限，可通过 secret-admin 等权限策略获得。
needs-cluster-role = 需要 { $permission } 权限，可通过整个集群的 { $roles } 角色获得。
needs-role = 需要 { $permission } 权限，可通过 { $roles } 角色获得。
needs-or = 或
pending-nodes = 部分节点尚未确认。
pending-zone = 可用区 { $zone } 在 { $time } 之前可能仍使用原状态。

## Choosing an instance

directory-empty = 暂无实例
directory-empty-next = 密钥和凭据都属于某个实例。
directory-cluster = 整个集群
directory-instance = 实例 { $name }

## Lists

list-all-instances = 全部实例
list-newest = 创建时间从新到旧
list-oldest = 创建时间从旧到新
list-name = 名称升序
list-name-descending = 名称降序
list-order = 排序方式
list-total = 本页 { $count } 项，共 { $total } 项
list-shown = 本页 { $count } 项
list-unfinished = 暂无匹配项
list-unfinished-next = 请转到下一页继续搜索。
list-no-match = 没有匹配项
list-no-match-next = 请修改搜索条件，或选择其他实例。
list-skipped = 以下实例无权访问或已不存在，未被搜索：{ $names }。
list-unsorted = 节点版本较旧，此列表未排序。
list-first = 首页
list-previous = 上一页
list-next = 下一页
list-select-all = 全选本页
list-more-filters = 更多筛选

## Top bar

frame-menu = 菜单
help-title = 帮助
help-summary = 以下手册页面（英文）内置于控制台，与当前版本一致。
search-everything = 全局搜索
search-title = 搜索：{ $text }
search-summary = 搜索您有权列出的实例、密钥、凭据和调用方。凭据按名称前缀匹配。
search-request = 在最近 24 小时的审计日志中查找此请求 ID。
search-too-long = 搜索内容最多为 { $count } 个字符。
