# Model-written translation of ../en/audit.ftl.

