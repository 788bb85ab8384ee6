# Model-written translation of ../en/instances.ftl.

