{% set height = 8 + 36 * panels|length + 26 * panels|map(attribute="bars")|map("length")|sum -%}
{% set next = namespace(top=8) -%}
<svg xmlns="http://www.w3.org/2000/svg" width="400" height="{{ height }}" viewBox="0 0 400 {{ height }}" font-family="sans-serif" font-size="14" fill="#1f2328">
  <rect width="100%" height="100%" rx="6" fill="#f6f8fa"/>
{%- for panel in panels %}
  <svg x="144" y="{{ next.top }}" width="190" height="{{ 36 + 26 * panel.bars|length }}" overflow="visible">
    <text x="-132" y="18" font-weight="bold">{{ panel.title }}</text>
{%- for bar in panel.bars %}
{%- set top = 2 + 26 * loop.index %}
    <text x="-132" y="{{ top + 15 }}">{{ bar.label }}</text>
    <rect y="{{ top }}" width="{{ bar.length }}" height="20" fill="{{ '#2f7fd0' if loop.first else '#9aa4af' }}"/>
    <text x="{{ bar.length }}" dx="6" y="{{ top + 15 }}">{{ bar.value }}</text>
{%- endfor %}
  </svg>
{%- set next.top = next.top + 36 + 26 * panel.bars|length %}
{%- endfor %}
</svg>
