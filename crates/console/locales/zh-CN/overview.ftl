# Model-written translation of ../en/overview.ftl.

