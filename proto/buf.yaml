version: v2
breaking:
  use: [FILE]
  # Release 0.1.0 had no `go_package`, so no Go code was generated from it without a mapping that overrides the option.
  except: [FILE_SAME_GO_PACKAGE]
