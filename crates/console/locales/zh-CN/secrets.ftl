# Model-written translation of ../en/secrets.ftl.

