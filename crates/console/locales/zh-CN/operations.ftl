# Model-written translation of ../en/operations.ftl.

