# Generates Go and Java code with usual package names, without changing the protos.
#
# Copy this file and proto/ into your project, put your Go module's path below, and run `buf generate`.
# Delete the plugins of a language that you do not use. The others must be on PATH, with protoc for Java.
version: v2
inputs:
  - directory: proto
    # The other directories are for the nodes themselves.
    paths: [proto/twinkeep/v1]
managed:
  enabled: true
  override:
    # Go imports example.com/app/gen/go/twinkeep/v1 as twinkeepv1.
    - file_option: go_package_prefix
      value: example.com/app/gen/go
    # Java gets com.twinkeep.v1.Key instead of twinkeep.v1.KeyOuterClass.Key.
    - file_option: java_package_prefix
      value: com
    - file_option: java_multiple_files
      value: true
plugins:
  - local: protoc-gen-go
    out: gen/go
    opt: paths=source_relative
  - local: protoc-gen-go-grpc
    out: gen/go
    opt: paths=source_relative
  - protoc_builtin: java
    out: gen/java
  - local: protoc-gen-grpc-java
    out: gen/java
