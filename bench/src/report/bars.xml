{% set height = 12 + 96 * ((panels|length + 1) // 2) -%}
<svg xmlns="http://www.w3.org/2000/svg" width="840" height="{{ height }}" viewBox="0 0 840 {{ height }}" font-family="sans-serif" font-size="13" fill="#1f2328">
  <rect width="100%" height="100%" rx="6" fill="#f6f8fa"/>
{%- for panel in panels %}
  <svg x="{{ 88 + 420 * (loop.index0 % 2) }}" y="{{ 12 + 96 * (loop.index0 // 2) }}" width="250" height="84" overflow="visible">
    <text x="-72" y="16" font-weight="bold">{{ panel.title }}</text>
{%- for bar in panel.bars %}
{%- set top = 2 + 26 * loop.index %}
    <text x="-72" y="{{ top + 15 }}">{{ bar.label }}</text>
    <rect y="{{ top }}" width="{{ bar.length }}" height="20" fill="{{ '#2f7fd0' if loop.first else '#9aa4af' }}"/>
    <text x="{{ bar.length }}" dx="6" y="{{ top + 15 }}">{{ bar.value }}</text>
{%- endfor %}
  </svg>
{%- endfor %}
</svg>
