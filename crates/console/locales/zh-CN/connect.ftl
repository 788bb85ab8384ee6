# Model-written translation of ../en/connect.ftl.

