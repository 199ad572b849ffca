# The GenAI Gateway: its providers, the models that it offers, and the policies for requests.
# Specify secrets by reference: env:NAME or file:PATH.
#
#   openai:    {schema: openai, base_url: https://api.openai.com/v1, secret: env:OPENAI_API_KEY}
#   anthropic: {schema: anthropic, base_url: https://api.anthropic.com, secret: env:ANTHROPIC_API_KEY}
#   gemini:    {schema: gemini, base_url: https://generativelanguage.googleapis.com, secret: env:GEMINI_API_KEY}
#   vllm:      {schema: openai, base_url: http://10.0.0.7:8000/v1, private: true}

providers:
  echo: {schema: echo}
  local: {schema: minilm}     # a small embedding model in the gateway's own process

# A model without a policy gets `default`, which refuses secrets and replaces personal data.
# To turn that off, write `policy: none`.
models:
  echo:
    targets: [{provider: echo, model: echo}]
    policy: standard
  embed:
    targets: [{provider: local, model: all-MiniLM-L6-v2}]

prices:
  echo: {free: true}
  local: {free: true}

# The default spending limit per project. With a limit, private providers also need a price.
projects:
  "*": {usd_per_month: 100}

policies:
  standard:
    version: 1
    steps:
      - {step: secrets, action: refuse}
      - {step: pii, action: replace}
      - {step: injection, action: flag, threshold: 0.5}
