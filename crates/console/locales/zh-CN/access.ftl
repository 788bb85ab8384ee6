# Model-written translation of ../en/access.ftl.

